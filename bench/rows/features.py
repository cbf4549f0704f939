"""Tells the other proxies to do what a workload's filters and policies make meshgate do."""

from rows.tokens import AUDIENCE, ISSUER
from rows.workload import PUBLIC_PREFIX, REQUEST_CHANGE, RESPONSE_CHANGE, REWRITTEN_PREFIX, Workload

# The Strict-Transport-Security header of ingress-nginx.
HSTS = "max-age=31536000; includeSubDomains"
SCHEME_HEADERS = ("X-Forwarded-Proto", "X-Forwarded-Scheme", "X-Scheme")


def nginx(workload: Workload) -> list[str]:
    """The directives of nginx's `http` block. A prefix is rewritten by `proxy_pass` instead."""
    directives = []
    if workload.has_filters:
        directives += [f"proxy_set_header {REQUEST_CHANGE.name} {REQUEST_CHANGE.value};", f'proxy_set_header {REQUEST_CHANGE.removed} "";',
                       f"proxy_hide_header {RESPONSE_CHANGE.name};", f"add_header {RESPONSE_CHANGE.name} {RESPONSE_CHANGE.value} always;",
                       f"proxy_hide_header {RESPONSE_CHANGE.removed};"]
    if workload.replaces_ingress_nginx:
        headers = {"X-Request-ID": "$request_id", "X-Real-IP": "$remote_addr", "X-Forwarded-Host": "$host", "X-Forwarded-Port": "$server_port",
                   **dict.fromkeys(SCHEME_HEADERS, "$scheme")}
        directives += [f"proxy_set_header {name} {value};" for name, value in headers.items()]
        directives += ["proxy_hide_header Strict-Transport-Security;", f'add_header Strict-Transport-Security "{HSTS}" always;']
    return directives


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
    if workload.has_filters:
        for message, change in {"http-request": REQUEST_CHANGE, "http-response": RESPONSE_CHANGE}.items():
            rules += [f"{message} set-header {change.name} {change.value}", f"{message} del-header {change.removed}"]
        rules.append(f"http-request set-path {REWRITTEN_PREFIX}%[path,bytes({len(PUBLIC_PREFIX)})] if {{ path_beg {PUBLIC_PREFIX}/ }}")
    if workload.replaces_ingress_nginx:
        headers = {"X-Request-ID": "%[uuid]", "X-Real-IP": "%[src]", "X-Forwarded-Host": "%[req.hdr(host)]", "X-Forwarded-Port": "%[dst_port]",
                   **dict.fromkeys(SCHEME_HEADERS, workload.listener.lower())}
        rules += [f"http-request set-header {name} {value}" for name, value in headers.items()]
        rules += [f'http-response set-header Strict-Transport-Security "{HSTS}"', "http-response del-header Server"]
    return rules


def traefik(workload: Workload) -> dict[str, object]:
    """Traefik's middlewares by name. It sets X-Real-IP and most X-Forwarded headers by default, and generates no request ID."""
    middlewares: dict[str, object] = {}
    if workload.has_filters:
        changes = {"customRequestHeaders": REQUEST_CHANGE, "customResponseHeaders": RESPONSE_CHANGE}
        middlewares["change"] = {"headers": {key: {change.name: change.value, change.removed: ""} for key, change in changes.items()}}
        middlewares["rewrite"] = {"replacePathRegex": {"regex": f"^{PUBLIC_PREFIX}/", "replacement": f"{REWRITTEN_PREFIX}/"}}
    if workload.replaces_ingress_nginx:
        middlewares["ingress"] = {"headers": {"customRequestHeaders": dict.fromkeys(SCHEME_HEADERS, workload.listener.lower()),
                                              "customResponseHeaders": {"Strict-Transport-Security": HSTS, "Server": ""}}}
    return middlewares
