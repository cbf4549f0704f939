"""Issues JSON Web Tokens with a new Ed25519 key."""

import base64
import json
from pathlib import Path

from testkit.process import output

KEY_BYTES = 32


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class Issuer:
    def __init__(self, folder: Path) -> None:
        self.key = folder / "issuer.key"
        public = folder / "issuer.der"
        output(["openssl", "genpkey", "-algorithm", "ed25519", "-out", self.key])
        output(["openssl", "pkey", "-in", self.key, "-pubout", "-outform", "DER", "-out", public])
        self.key_set = json.dumps({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": encode(public.read_bytes()[-KEY_BYTES:])}]})

    def token(self, **claims: str) -> str:
        signed = self.key.with_suffix(".input")
        signature = self.key.with_suffix(".signature")
        signed.write_text(".".join(encode(json.dumps(part).encode()) for part in ({"alg": "EdDSA"}, {"iss": "test", **claims})))
        output(["openssl", "pkeyutl", "-sign", "-rawin", "-inkey", self.key, "-in", signed, "-out", signature])
        return f"{signed.read_text()}.{encode(signature.read_bytes())}"
