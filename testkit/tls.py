"""Self-signed certificates, and a client that accepts them."""

import ssl
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from testkit.process import output


@dataclass(frozen=True)
class Certificate:
    """PEM files."""

    chain: Path
    key: Path
    # Both in one file, as HAProxy reads them.
    combined: Path


def self_signed(folder: Path, host: str, name: str = "tls", days: int = 30, aliases: Iterable[str] = ()) -> Certificate:
    """Writes an ECDSA P-256 certificate for a host and its aliases to NAME.crt, NAME.key and NAME.pem."""
    files = Certificate(folder / f"{name}.crt", folder / f"{name}.key", folder / f"{name}.pem")
    names = ",".join(f"DNS:{one}" for one in (host, *aliases))
    output(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", days,
            "-subj", f"/CN={host}", "-addext", f"subjectAltName={names}", "-out", files.chain, "-keyout", files.key])
    files.combined.write_text(files.chain.read_text() + files.key.read_text())
    return files


def unverified_client() -> ssl.SSLContext:
    """An HTTP/1.1 client's context for servers that the test itself has started."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols(["http/1.1"])
    return context
