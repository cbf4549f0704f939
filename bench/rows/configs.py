"""Configures nginx, HAProxy and Traefik: keep-alive to the next hop, X-Forwarded-For, and an access log only where a row has one."""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from rows import features
from rows.workload import (
    BACKEND_PORT,
    GRPC_MESSAGE,
    GRPC_PORT,
    HOST,
    HUGE,
    IMAGE,
    KIB,
    LARGE,
    MEDIUM,
    PAGE,
    PAGE_HEADERS,
    PREFIXES,
    PUBLIC_PREFIX,
    REWRITTEN_PREFIX,
    SMALL,
    STREAMED_PREFIX,
    VIDEO,
    Address,
    Workload,
    host_name,
)

CIPHER = "TLS_AES_128_GCM_SHA256"
# The backend responds here with the serial number of the connection.
CONNECTIONS_PATH = "/connections"


@dataclass(frozen=True)
class Hop:
    """One proxy's addresses, as `ip:port`, and which of its sides have TLS."""

    listen: str
    target: str
    tls_in: bool
    tls_out: bool
    is_logged: bool


def hops(workload: Workload, proxies: Sequence[Address], backend: Address) -> list[Hop]:
    """Proxies in a row, with TLS between them."""
    chain = [f"{ip}:{port}" for ip, port in (*proxies, backend)]
    return [Hop(chain[index], chain[index + 1], tls_in=index > 0 or workload.listener == "HTTPS", tls_out=index < len(proxies) - 1,
                is_logged=workload.has_access_log and index == 0)
            for index in range(len(proxies))]


def nginx_command(program: Path, config: Path, http: str, is_logged: bool = False) -> list[str | Path]:
    """Writes the configuration of a single nginx process, and returns the command that starts it."""
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    temporary = " ".join(f"{kind}_temp_path {config.parent};" for kind in kinds)
    config.write_text(f"""\
daemon off; master_process off; user root; pid {config}.pid; error_log stderr;
events {{ worker_connections 4096; }}
http {{
  access_log {f"{config}.access" if is_logged else "off"}; keepalive_requests 1000000000; keepalive_timeout 3600; {temporary}
  {http}
}}
""")
    return [program, "-e", "stderr", "-c", config]


def backend(program: Path, config: Path, ip: str = "*") -> list[str | Path]:
    """The backend. The last segment of a path is the size of its response."""
    folder = config.parent
    for size in (MEDIUM, IMAGE, LARGE, VIDEO):
        (folder / str(size)).write_bytes(b"x" * size)
    (folder / "message").write_bytes(GRPC_MESSAGE)
    with (folder / str(HUGE)).open("wb") as sparse:
        sparse.truncate(HUGE)
    inline = "\n".join(f"location = {prefix}/{size} {{ return 200 {'x' * size}; }}" for prefix in ("", *PREFIXES) for size in (SMALL, KIB))
    page = " ".join(f'add_header {name} "{value}";' for name, value in PAGE_HEADERS.items())
    # nginx waits for a request's body only if it proxies, so it proxies to itself. `ssi` drops a response's length.
    relay = """proxy_method GET; proxy_pass_request_body off; proxy_set_header Content-Length ""; proxy_set_header Connection "";
      proxy_http_version 1.1; proxy_max_temp_file_size 0; client_body_buffer_size 1m; ssi on; ssi_types *;"""
    return nginx_command(program, config, f"""\
upstream itself {{ server {"127.0.0.1" if ip == "*" else ip}:{BACKEND_PORT}; keepalive 256; }}
  server {{
    listen {ip}:{GRPC_PORT} http2;
    location / {{ {relay} rewrite ^ /message break; proxy_pass http://itself; add_trailer grpc-status 0; }}
  }}
  server {{
    listen {ip}:{BACKEND_PORT} backlog=4096; root {folder}; sendfile on; open_file_cache max=8;
    location = /{PAGE} {{ {page} set $half {'x' * (PAGE // 2)}; return 200 $half$half; }}
    location = /{MEDIUM} {{ sendfile off; }}
    location = {CONNECTIONS_PATH} {{ return 200 $connection; }}
    location = /message {{ default_type application/grpc; }}
    location {STREAMED_PREFIX}/ {{ {relay} proxy_pass http://itself/; }}
    {inline}
  }}""")


def nginx(program: Path, config: Path, workload: Workload, hop: Hop, pem: Path) -> list[str | Path]:
    """An nginx that has one thread, and speaks HTTP/1.1 to the next hop."""
    # By default, nginx reads a large response in pieces of 4 KiB and spills it to a file.
    buffers = "proxy_buffer_size 64k; proxy_buffers 8 64k; proxy_max_temp_file_size 0;" * (workload.body >= IMAGE or workload.has_downloads)
    listen = f"listen {hop.listen} {'ssl' * hop.tls_in} {'http2' * workload.http2};"
    rewritten = f"{REWRITTEN_PREFIX}/" * workload.has_filters
    forward = f"{{ proxy_pass {'https' if hop.tls_out else 'http'}://next{rewritten}; }}"
    locations = " ".join(f"location {prefix}/ {forward}" for prefix in PREFIXES)
    servers = "\n".join(f"server {{ {listen} server_name {host_name(index)}; {locations} }}" for index in range(workload.hosts))
    return nginx_command(program, config, f"""\
upstream next {{ server {hop.target}; keepalive 256; keepalive_requests 1000000000; }}
  ssl_certificate {pem}; ssl_certificate_key {pem}; ssl_protocols TLSv1.3; ssl_ecdh_curve X25519;
  ssl_conf_command Ciphersuites {CIPHER}; ssl_session_tickets off;
  proxy_ssl_protocols TLSv1.3; proxy_ssl_name {HOST}; proxy_http_version 1.1; {buffers}
  proxy_set_header Connection ""; proxy_set_header Host $host; proxy_set_header X-Forwarded-For $remote_addr;
  {" ".join(features.nginx(workload))}
  server_names_hash_max_size 262144; server_names_hash_bucket_size 128;
  {servers or f"server {{ {listen} location {PUBLIC_PREFIX * workload.has_filters}/ {forward} }}"}""", hop.is_logged)


def haproxy(program: Path, config: Path, workload: Workload, hop: Hop, pem: Path) -> list[str | Path]:
    """An HAProxy that speaks HTTP/2 wherever there is TLS, or relays TCP."""
    http = workload.listener != "TCP"
    tls_in = f"ssl crt {pem} ssl-min-ver TLSv1.3 ciphersuites {CIPHER} curves X25519 no-tls-tickets"
    tls_out = "ssl verify none"
    if http:
        tls_in, tls_out = f"{tls_in} alpn h2,http/1.1", f"{tls_out} alpn h2"
    rules = "\n  ".join(features.haproxy(workload))
    choice = "default_backend next"
    if workload.hosts:
        routes = config.with_suffix(".map")
        routes.write_text("".join(f"{host_name(index)}{prefix}/ next\n" for index in range(workload.hosts) for prefix in PREFIXES))
        choice = f"use_backend %[base,map_beg({routes})]"
    config.write_text(f"""\
global
  nbthread {workload.threads}
  maxconn 4096
  tune.ssl.cachesize 0
defaults
  mode {"http" if http else "tcp"}
  timeout connect 5s
  timeout client 1h
  timeout server 1h
frontend web
  bind {hop.listen} {tls_in * hop.tls_in} {"shards by-thread" * workload.socket_per_thread}
  {"option forwardfor" * http}
  {"log stdout format raw daemon" * hop.is_logged}
  {"option httplog" * hop.is_logged}
  {rules}
  {choice}
backend next
  {"http-reuse always" * http}
  server next {hop.target} {tls_out * hop.tls_out}
""")
    return [program, "-db", "-f", config]


def traefik(program: Path, config: Path, workload: Workload, hop: Hop, pem: Path) -> list[str | Path]:
    """A Traefik that has one thread and one route, and speaks HTTP/2 wherever there is TLS."""
    routes = config.with_suffix(".yaml")
    middlewares = features.traefik(workload)
    router = {"rule": "PathPrefix(`/`)", "service": "next", "middlewares": list(middlewares), **({"tls": {}} if hop.tls_in else {})}
    routes.write_text(json.dumps({
        "http": {"routers": {"all": router}, **({"middlewares": middlewares} if middlewares else {}),
                 "services": {"next": {"loadBalancer": {"servers": [{"url": f"{'https' if hop.tls_out else 'http'}://{hop.target}"}]}}}},
        "tls": {"stores": {"default": {"defaultCertificate": {"certFile": str(pem), "keyFile": str(pem)}}}},
    }))
    return ["env", "GOMAXPROCS=1", program, "--global.checkNewVersion=false", f"--entryPoints.web.address={hop.listen}",
            f"--providers.file.filename={routes}", "--serversTransport.insecureSkipVerify=true",
            "--serversTransport.maxIdleConnsPerHost=256", *[f"--accessLog.filePath={config}.access"] * hop.is_logged]
