"""Sends requests to a peer, and records what the client and the pods see."""

import contextlib
import functools
import hashlib
import http.client
import re
import socket
import ssl
from dataclasses import dataclass, field, replace
from pathlib import Path
from urllib.parse import parse_qsl, urlencode, urlsplit

from diff_mutations.configuration import Request, filled
from diff_mutations.pods import Call
from testkit.polling import poll
from testkit.tls import unverified_client

ADDRESS = "127.1.1.1"
# What differs between two peers with equal configurations: clocks and random values.
VOLATILE_HEADERS = {"date", "expires", "retry-after", "x-ratelimit-reset", "grpc-timeout"}
VOLATILE_TEXT = re.compile(r"[\w.-]{32,}|(?<=Expires=)[^;]+|(?<=state=)[^&]+|(?<=nonce=)[^&]+|(?<=code=)[^&]+")
# The body is compared instead.
FRAMING_HEADERS = {"content-length", "transfer-encoding"}
# The order of scopes has no meaning (RFC 6749 3.3).
SCOPES = re.compile(r"(?<=&scope=)[^&]+")


@dataclass
class Observation:
    """What became of one request. Without a response, the status is 0."""

    status: int = 0
    # The pods that were called, in order.
    pods: list[str] = field(default_factory=list)
    # By aspect and name, such as ("request_header", "x-user").
    details: dict[tuple[str, str], list[str]] = field(default_factory=dict)

    def add(self, aspect: str, name: str, value: str) -> None:
        value = SCOPES.sub(lambda found: "+".join(sorted(found[0].split("+"))), value)
        self.details.setdefault((aspect, name), []).append("*" if name in VOLATILE_HEADERS else VOLATILE_TEXT.sub("*", value))

    def add_call(self, call: Call) -> None:
        self.pods.append(f"{call.pod}:{call.port}")
        self.add("target", "path", call.target)
        self.add("content", "request", f"{call.protocol} {call.method} {call.body!r}")
        for name, value in call.headers:
            self.add("request_header", name.lower(), f"{name}: {value}")


@functools.cache
def tls_context(keys: Path, certificate: str | None, max_version: str) -> ssl.SSLContext:
    context = unverified_client()
    context.maximum_version = ssl.TLSVersion[max_version]
    if certificate:
        context.load_cert_chain(keys / f"{certificate}.crt", keys / f"{certificate}.key")
    return context


def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:12]


def is_background(call: Call) -> bool:
    """Whether a peer makes the call on its own schedule: for keys, or as a health check."""
    return bool(re.search("configuration|keys|healthy", call.target))


class Client:
    def __init__(self, keys: Path, values: dict[str, str], calls: list[Call]) -> None:
        self.keys = keys
        self.values = values
        self.calls = calls
        self.cookies: dict[str, str] = {}

    def observe(self, request: Request) -> Observation:
        seen = Observation()
        start = len(self.calls)
        with contextlib.suppress(OSError, http.client.HTTPException):
            login = dict(parse_qsl(urlsplit(self.send(request, seen)).query))
            if request.browser and "nonce" in login:
                query = urlencode({"state": login["state"], "code": f"{login['client_id']} {login['nonce']}"})
                self.send(replace(request, url=f"{login['redirect_uri']}?{query}"), seen)
        if not seen.status:
            seen.details.clear()
        poll(lambda: len(self.calls) - start >= request.calls, 1.5, 0.01)
        for call in sorted(self.calls[start:], key=lambda call: (call.pod, call.port)):
            if not is_background(call):
                seen.add_call(call)
        return seen

    def background(self) -> Observation:
        """The distinct calls that no request has caused."""
        seen = Observation()
        for call in sorted({f"{it.pod}:{it.port} {it.header('host')}{it.target}" for it in self.calls if is_background(it)}):
            seen.add("content", "background calls", call)
        return seen

    def send(self, request: Request, seen: Observation) -> str:
        """Returns the response's Location. Whatever host the URL has, the connection goes to the peer."""
        url = urlsplit(request.url)
        port = url.port or (443 if url.scheme == "https" else 80)
        headers = {"Host": url.netloc, **filled(request.headers, self.values)}
        if request.browser:
            headers |= {"Accept": "text/html", "Cookie": "; ".join(map("=".join, self.cookies.items()))}
        with contextlib.closing(http.client.HTTPConnection(ADDRESS, port)) as connection:
            connection.sock = socket.create_connection((ADDRESS, port), 10, (request.source, 0))
            connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if request.proxied:
                connection.sock.sendall(f"PROXY TCP4 {request.proxied} {ADDRESS} 1000 {port}\r\n".encode())
            if url.scheme == "https":
                context = tls_context(self.keys, request.certificate, request.max_tls)
                connection.sock = context.wrap_socket(connection.sock, server_hostname=url.hostname)
                seen.add("content", "TLS", f"{connection.sock.version()} {digest(connection.sock.getpeercert(True) or b'')}")
            body = b"." * request.body_size
            target = filled({"target": url.path + (f"?{url.query}" if url.query else "")}, self.values)["target"]
            connection.request(request.method, target, [body] if request.chunked else body or None, headers)
            response = connection.getresponse()
            seen.add("content", "response", repr(response.read()))
        seen.status = response.status
        for name, value in response.getheaders():
            if name.lower() not in FRAMING_HEADERS:
                seen.add("target" if name.lower() == "location" else "response_header", name.lower(), value)
            if request.browser and name.lower() == "set-cookie":
                cookie, _, content = value.partition(";")[0].partition("=")
                self.cookies[cookie] = content
        return response.getheader("location", "")
