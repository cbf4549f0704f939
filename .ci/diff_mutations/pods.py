"""Pods that record what they receive. Each speaks HTTP/1.1 and HTTP/2, with or without TLS, on every port."""

import contextlib
import http.server
import json
import socket
import socketserver
import ssl
import threading
import time
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import parse_qsl

import h2.config
import h2.connection
import h2.events

from diff_mutations import credentials
from testkit import objects
from testkit.objects import Object
from testkit.peers import node_name

# The pods of each Service.
SERVICES = {"app": ["app"], "app2": ["app2"], "auth": ["auth"], "auth2": ["auth2"], "id": ["id"], "id2": ["id2"],
            "pool": ["pool-a", "pool-b", "pool-c"]}
ADDRESSES = {pod: f"127.0.1.{number}" for number, pod in enumerate((pod for pods in SERVICES.values() for pod in pods), 1)}
# The pods' port for each port of a Service.
PORTS = {80: 8000, 81: 8001}


def manifests() -> list[Object]:
    found = []
    for service, pods in SERVICES.items():
        ports = [{"name": f"p{port}", "port": port, "targetPort": target} for port, target in PORTS.items()]
        found.append(objects.make("v1", "Service", f"default/{service}", spec={"ports": ports}))
        targets = [{"name": f"p{port}", "port": target} for port, target in PORTS.items()]
        endpoints = [objects.endpoint(ADDRESSES[pod], node_name(1)) for pod in pods]
        found.append(objects.endpoint_slice(f"default/{service}", targets, endpoints))
    return found


@dataclass
class Call:
    """A request as a pod has received it."""

    pod: str
    port: int
    protocol: str
    method: str
    target: str
    headers: list[tuple[str, str]]
    body: bytes = b""

    def header(self, name: str, default: str = "") -> str:
        return next((value for key, value in self.headers if key.lower() == name), default)

    @property
    def is_unfinished(self) -> bool:
        """Whether the client has declared a body that it will not complete. The pod then responds to the head."""
        return bool(self.header("mock-unfinished")) and self.header("content-length", "0") != "0"


@dataclass
class Response:
    status: int = 200
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""


def application(call: Call) -> Response:
    """The client chooses the response with the headers `mock-*`."""
    time.sleep(float(call.header("mock-delay", "0")))
    headers = {"content-type": call.header("mock-type", "text/html"), "server": "pod", "x-internal": "1", "x-tag": "pod",
               "location": "http://pod.local/next", "set-cookie": "own=1; Domain=pod.local; Path=/in",
               "access-control-max-age": "7"}
    return Response(int(call.header("mock-status", "200")), headers, b"old text, " * int(call.header("mock-repeat", "2")))


def authorization(call: Call) -> Response:
    """Only the first service sets a cookie, which keeps its responses out of caches."""
    headers = {"x-user": "ann", "x-group": "staff"} | ({"set-cookie": "renewed=1"} if call.pod == "auth" else {})
    return Response(200 if call.header("authorization") == "good" else 401, headers)


def identity_provider(call: Call, keys: Path) -> Response:
    """An authorization code is `CLIENT NONCE`."""
    document: Object = credentials.CLAIMS
    if "configuration" in call.target:
        names = ("authorization", "token", "userinfo", "revocation", "end_session")
        document = {"issuer": credentials.ISSUER, "jwks_uri": f"{credentials.ISSUER}/keys",
                    **{f"{name}_endpoint": f"{credentials.ISSUER}/{name}" for name in names}}
    elif "keys" in call.target:
        document = json.loads((keys / "jwks").read_text())
    elif "token" in call.target:
        client, _, nonce = dict(parse_qsl(call.body.decode())).get("code", "").partition(" ")
        # Without the team, the peer has to ask for the user's claims.
        token = credentials.sign(keys, {"aud": client, "nonce": nonce, "iat": int(time.time()), "team": None})
        document = {"id_token": token, "access_token": "access", "refresh_token": "refresh", "token_type": "Bearer", "expires_in": 3600}
    return Response(200, {"content-type": "application/json"}, json.dumps(document).encode())


def send_empty_message(connection: h2.connection.H2Connection, stream: int) -> None:
    connection.send_headers(stream, [(":status", "200"), ("content-type", "application/grpc"), ("x-tag", "pod")])
    connection.send_data(stream, bytes(5))
    connection.send_headers(stream, [("grpc-status", "0")], end_stream=True)


class Server(socketserver.ThreadingTCPServer):
    """One port of all pods."""

    daemon_threads = True

    def __init__(self, port: int, keys: Path, calls: list[Call]) -> None:
        super().__init__(("0.0.0.0", port), Handler)
        self.keys = keys
        self.calls = calls
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(keys / "server.crt", keys / "server.key")
        self.tls.load_verify_locations(keys / "ca.crt")
        self.tls.verify_mode = ssl.CERT_OPTIONAL

    def finish_request(self, request: object, client_address: object) -> None:
        assert isinstance(request, socket.socket)
        with contextlib.suppress(OSError):
            is_tls = request.recv(1, socket.MSG_PEEK) == b"\x16"
            with self.tls.wrap_socket(request, server_side=True) if is_tls else request as connection:
                Handler(connection, client_address, self)

    def respond(self, call: Call) -> Response:
        self.calls.append(call)
        if call.pod.startswith("id"):
            return identity_provider(call, self.keys)
        return authorization(call) if call.pod.startswith("auth") else application(call)


class Handler(http.server.BaseHTTPRequestHandler):
    server: Server
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def call(self, protocol: str, method: str, target: str, headers: list[tuple[str, str]]) -> Call:
        address, port = self.connection.getsockname()
        if isinstance(self.connection, ssl.SSLSocket):
            protocol += f" over TLS from {(self.connection.getpeercert() or {}).get('subject')}"
        return Call(next((pod for pod in ADDRESSES if ADDRESSES[pod] == address), address), port, protocol, method, target, headers)

    def handle(self) -> None:
        while line := self.rfile.readline():
            if line.startswith(b"PRI "):
                return self.serve_http2(line)
            self.raw_requestline = line
            if not self.parse_request():
                return
            call = self.call("HTTP/1.1", self.command, self.path, self.headers.items())
            call.body = b"" if call.is_unfinished else self.read_body()
            response = self.server.respond(call)
            headers = "".join(f"{name}: {value}\r\n" for name, value in response.headers.items())
            head = f"HTTP/1.1 {response.status} Mock\r\n{headers}content-length: {len(response.body)}\r\n\r\n"
            self.wfile.write(head.encode() + (b"" if call.method == "HEAD" else response.body))
            while call.is_unfinished and self.rfile.read1():
                pass

    def read_body(self) -> bytes:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        while "transfer-encoding" in self.headers:
            size = int(self.rfile.readline() or b"0", 16)
            body += self.rfile.read(size + 2)[:size]
            if not size:
                break
        return body

    def serve_http2(self, data: bytes) -> None:
        """Responds to each request with an empty gRPC message, which as an authorization admits the client."""
        connection = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False))
        connection.initiate_connection()
        waiting = set()
        while data:
            for event in connection.receive_data(data):
                if isinstance(event, h2.events.RequestReceived):
                    headers = [(name.decode(), value.decode()) for name, value in event.headers]
                    ordinary = [(name.replace(":authority", "host"), value) for name, value in headers if name not in (":method", ":path")]
                    call = self.call("HTTP/2", dict(headers)[":method"], dict(headers)[":path"], ordinary)
                    self.server.calls.append(call)
                    if call.is_unfinished:
                        send_empty_message(connection, event.stream_id)
                    else:
                        waiting.add(event.stream_id)
                elif isinstance(event, h2.events.StreamEnded) and event.stream_id in waiting:
                    send_empty_message(connection, event.stream_id)
            self.wfile.write(connection.data_to_send())
            data = self.rfile.read1()


def start(keys: Path) -> list[Call]:
    """Serves in the current network namespace until the process ends. Returns the list to which the pods add their calls."""
    calls: list[Call] = []
    for port in PORTS.values():
        threading.Thread(target=Server(port, keys, calls).serve_forever, daemon=True).start()
    return calls
