"""The keys, certificates and tokens of one run."""

import base64
import hashlib
import json
import subprocess
from pathlib import Path

from testkit.objects import Object
from testkit.process import output

ISSUER = "https://id.test"
CLAIMS = {"iss": ISSUER, "aud": "shop", "sub": "ann", "email": "ann@corp.test", "email_verified": True, "role": "admin",
          "team": "ops-eu", "iat": 1_700_000_000, "exp": 4_000_000_000}
# Each certificate, with its issuer.
CERTIFICATES = {"ca": None, "ca2": None, "server": "ca", "server2": "ca", "client": "ca", "client2": "ca2"}


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def sign(folder: Path, claims: Object) -> str:
    """A JSON Web Token with the default claims, overridden by `claims`."""
    signed = ".".join(base64url(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "one"}, CLAIMS | claims))
    done = subprocess.run(["openssl", "dgst", "-sha256", "-sign", folder / "issuer.key"], input=signed.encode(),
                          capture_output=True, check=True, timeout=60)
    return f"{signed}.{base64url(done.stdout)}"


def generate(folder: Path) -> dict[str, str]:
    """Writes the keys and certificates. Returns the value of each `<name>` that a configuration may use."""
    for name, issuer in CERTIFICATES.items():
        leaf = ["-CA", folder / f"{issuer}.crt", "-CAkey", folder / f"{issuer}.key", "-addext", "basicConstraints=CA:FALSE",
                "-addext", "subjectAltName=DNS:a.test,DNS:b.test,DNS:id.test"]
        output(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", f"/CN={name}",
                "-out", folder / f"{name}.crt", "-keyout", folder / f"{name}.key", *(leaf if issuer else [])])
    output(["openssl", "genrsa", "-out", folder / "issuer.key", 2048])
    modulus = output(["openssl", "rsa", "-in", folder / "issuer.key", "-noout", "-modulus"]).partition("=")[2]
    key = {"kty": "RSA", "kid": "one", "e": "AQAB", "n": base64url(bytes.fromhex(modulus))}
    (folder / "jwks").write_text(json.dumps({"keys": [key]}))
    return {file.name: file.read_text() for file in folder.iterdir()} | {
        "jwks2": json.dumps({"keys": [key | {"kid": "two"}]}),
        "admin": sign(folder, {}),
        "guest": sign(folder, {"sub": "bob", "email": "bob@home.test", "role": "guest", "team": "none"}),
        "stranger": sign(folder, {"aud": "other"}),
        "hash": "{SHA}" + base64.b64encode(hashlib.sha1(b"secret").digest()).decode(),
        "password": "Basic " + base64.b64encode(b"ann:secret").decode(),
        "padding": "x" * 40_000,
    }
