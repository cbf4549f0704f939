"""Issues JSON Web Tokens with RS256."""

import base64
import json
import time
from dataclasses import dataclass
from pathlib import Path

from testkit.process import output

ISSUER = "https://issuer.example"
AUDIENCE = "bench"
VALID_SECONDS = 24 * 3600


@dataclass(frozen=True)
class Token:
    """A valid token, and the key that verifies it as a JWKS and as a PEM file."""

    text: str
    jwks: str
    public_key: Path


def base64url(data: bytes) -> str:
    """Encodes as JSON Web Tokens do."""
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def private_key(folder: Path, name: str = "jwt") -> Path:
    """Generates the key unless the folder has it."""
    key = folder / f"{name}.key"
    if not key.exists():
        output(["openssl", "genrsa", "-out", key, "2048"])
    return key


def sign(key: Path, **changed_claims: object) -> str:
    """A token whose claims are valid, apart from the changed ones."""
    signed = key.with_suffix(".input")
    signature = key.with_suffix(".signature")
    header = {"alg": "RS256", "typ": "JWT", "kid": "bench"}
    claims = {"iss": ISSUER, "aud": AUDIENCE, "sub": "alice", "exp": int(time.time()) + VALID_SECONDS, **changed_claims}
    signed.write_text(".".join(base64url(json.dumps(part).encode()) for part in (header, claims)))
    output(["openssl", "dgst", "-sha256", "-sign", key, "-out", signature, signed])
    return f"{signed.read_text()}.{base64url(signature.read_bytes())}"


def issue(folder: Path) -> Token:
    """Signs a valid token with the folder's key."""
    key = private_key(folder)
    public_key = key.with_suffix(".pem")
    output(["openssl", "rsa", "-in", key, "-pubout", "-out", public_key])
    modulus = bytes.fromhex(output(["openssl", "rsa", "-in", key, "-noout", "-modulus"]).strip().partition("=")[2])
    keys = {"keys": [{"kty": "RSA", "kid": "bench", "alg": "RS256", "n": base64url(modulus), "e": "AQAB"}]}
    return Token(sign(key), json.dumps(keys), public_key)


def invalid(folder: Path) -> dict[str, str]:
    """Tokens that differ from a valid one in one respect, by description."""
    key = private_key(folder)
    return {"a token signed with another key": sign(private_key(folder, "other-jwt")),
            "an expired token": sign(key, exp=int(time.time()) - VALID_SECONDS),
            "a token of another issuer": sign(key, iss="https://other.example"),
            "a token for another audience": sign(key, aud="other")}


def bearer(token: str) -> dict[str, str]:
    """The header that carries a token."""
    return {"Authorization": f"Bearer {token}"}
