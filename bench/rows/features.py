"""Tells the other proxies to do what a workload's filters and policies make meshgate do."""

from rows.tokens import AUDIENCE, ISSUER
from rows.workload import Workload


def haproxy(workload: Workload) -> list[str]:
    """The rules of HAProxy's frontend."""
    rules = []
    if workload.token:
        require = "http-request deny deny_status 401 unless"
        rules += ["http-request set-var(txn.token) http_auth_bearer", "http-request set-var(txn.now) date",
                  f"{require} {{ var(txn.token),jwt_payload_query('$.iss') -m str {ISSUER} }}",
                  f"{require} {{ var(txn.token),jwt_payload_query('$.aud') -m str {AUDIENCE} }}",
                  f"{require} {{ var(txn.token),jwt_payload_query('$.exp','int'),sub(txn.now) -m int gt 0 }}",
                  f"{require} {{ var(txn.token),jwt_verify(RS256,{workload.token.public_key}) -m int 1 }}"]
    return rules
