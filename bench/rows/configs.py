"""Configures nginx and HAProxy: one thread, keep-alive to the next hop, X-Forwarded-For and no access log."""

from dataclasses import dataclass
from pathlib import Path

from rows.workload import BACKEND_PORT, HOST, LARGE, SMALL, Workload

CIPHER = "TLS_AES_128_GCM_SHA256"


@dataclass(frozen=True)
class Hop:
    """One proxy's ports on 127.0.0.1, and which of its sides have TLS."""

    port: int
    target: int
    tls_in: bool
    tls_out: bool


def hops(workload: Workload, port: int) -> list[Hop]:
    """One proxy, or two with TLS between them."""
    tls = workload.listener == "HTTPS"
    if workload.cross:
        return [Hop(port, port + 1, tls, True), Hop(port + 1, BACKEND_PORT, True, False)]
    return [Hop(port, BACKEND_PORT, tls, False)]


def nginx_command(program: Path, config: Path, http: str) -> list[str | Path]:
    """Writes the configuration of a single nginx process, and returns the command that starts it."""
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    temporary = " ".join(f"{kind}_temp_path {config.parent};" for kind in kinds)
    config.write_text(f"""\
daemon off; master_process off; user root; pid {config}.pid; error_log stderr;
events {{ worker_connections 4096; }}
http {{
  access_log off; keepalive_requests 1000000000; keepalive_timeout 3600; {temporary}
  {http}
}}
""")
    return [program, "-e", "stderr", "-c", config]


def backend(program: Path, folder: Path) -> list[str | Path]:
    """The backend, which listens on every address of the private network."""
    (folder / str(LARGE)).write_bytes(b"x" * LARGE)
    return nginx_command(program, folder / "backend.conf", f"""server {{
    listen {BACKEND_PORT} backlog=4096; root {folder}; sendfile on; open_file_cache max=8;
    location = /{SMALL} {{ return 200 {"x" * SMALL}; }}
  }}""")


def nginx(program: Path, config: Path, workload: Workload, hop: Hop, pem: Path) -> list[str | Path]:
    """An nginx that speaks HTTP/1.1 on both sides."""
    # By default, nginx reads a large response in pieces of 4 KiB and spills it to a file.
    buffers = "proxy_buffer_size 64k; proxy_buffers 8 64k; proxy_max_temp_file_size 0;" * (workload.body == LARGE)
    return nginx_command(program, config, f"""\
upstream next {{ server 127.0.0.1:{hop.target}; keepalive 256; keepalive_requests 1000000000; }}
  ssl_certificate {pem}; ssl_certificate_key {pem}; ssl_protocols TLSv1.3; ssl_ecdh_curve X25519;
  ssl_conf_command Ciphersuites {CIPHER}; ssl_session_tickets off;
  proxy_ssl_protocols TLSv1.3; proxy_ssl_name {HOST}; proxy_http_version 1.1; {buffers}
  proxy_set_header Connection ""; proxy_set_header Host $host; proxy_set_header X-Forwarded-For $remote_addr;
  server {{
    listen 127.0.0.1:{hop.port} {"ssl" * hop.tls_in};
    location / {{ proxy_pass {"https" if hop.tls_out else "http"}://next; }}
  }}""")


def haproxy(program: Path, config: Path, workload: Workload, hop: Hop, pem: Path) -> list[str | Path]:
    """An HAProxy that speaks HTTP/2 wherever there is TLS, or relays TCP."""
    http = workload.listener != "TCP"
    tls_in = f"ssl crt {pem} ssl-min-ver TLSv1.3 ciphersuites {CIPHER} curves X25519 no-tls-tickets"
    tls_out = "ssl verify none"
    if http:
        tls_in, tls_out = f"{tls_in} alpn h2,http/1.1", f"{tls_out} alpn h2"
    config.write_text(f"""\
global
  nbthread 1
  maxconn 4096
  tune.ssl.cachesize 0
defaults
  mode {"http" if http else "tcp"}
  timeout connect 5s
  timeout client 1h
  timeout server 1h
listen web
  bind 127.0.0.1:{hop.port} {tls_in * hop.tls_in}
  {"option forwardfor" * http}
  {"http-reuse always" * http}
  server next 127.0.0.1:{hop.target} {tls_out * hop.tls_out}
""")
    return [program, "-db", "-f", config]
