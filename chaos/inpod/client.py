"""Clients of the pods' application. Every call carries a new marker, which the packet capture looks for."""

import contextlib
import dataclasses
import http.client
import socket
from collections.abc import Iterator
from typing import Literal

from inpod.netns import Netns
from inpod.wire import new_marker

Protocol = Literal["http", "tcp", "udp"]
# The response header that the routes add.
ROUTED = "x-routed"


@dataclasses.dataclass(frozen=True)
class Target:
    protocol: Protocol
    address: str
    port: int
    # The port to call from. With 0, the kernel chooses one.
    source_port: int = 0

    def __str__(self) -> str:
        return f"{self.protocol}://{f'[{self.address}]' if ':' in self.address else self.address}:{self.port}"


@dataclasses.dataclass
class Reply:
    marker: str
    error: str = ""
    server: str = ""
    # The client's address, as the server saw it.
    client: str = ""
    routed: bool = False

    def __str__(self) -> str:
        return self.error or f"{self.server} saw {self.client}"


def connect(netns: Netns, to: Target, timeout: float) -> socket.socket:
    family = socket.AF_INET6 if ":" in to.address else socket.AF_INET
    opened = netns.open(family, socket.SOCK_DGRAM if to.protocol == "udp" else socket.SOCK_STREAM)
    try:
        opened.settimeout(timeout)
        if to.source_port:
            opened.bind(("", to.source_port))
        opened.connect((to.address, to.port))
    except OSError:
        opened.close()
        raise
    return opened


def read_line(stream: socket.socket) -> str:
    line = b""
    while not line.endswith(b"\n"):
        part = stream.recv(4096)
        if not part:
            raise EOFError
        line += part
    return line.decode().removesuffix("\n")


def read_all(stream: socket.socket) -> bytes:
    return b"".join(iter(lambda: stream.recv(1 << 20), b""))


class Conversation:
    """A connection or UDP flow that stays open for several calls."""

    def __init__(self, netns: Netns, to: Target, timeout: float) -> None:
        self.to = to
        self.socket = connect(netns, to, timeout)
        self.greeting = ""

    def __enter__(self) -> Conversation:
        return self

    def __exit__(self, *_: object) -> None:
        self.socket.close()

    def call(self, padding: int = 0) -> Reply:
        reply = Reply(new_marker())
        message = reply.marker + "." * padding
        try:
            reply.server, reply.client, echo = self.exchange(message, reply).split(" ")
            if echo != message:
                reply.error = f"wrong echo of {len(echo)} bytes"
        except (OSError, EOFError, ValueError, http.client.HTTPException) as error:
            reply.error = reply.error or type(error).__name__
        return reply

    def exchange(self, message: str, reply: Reply) -> str:
        if self.to.protocol == "udp":
            self.socket.send(message.encode())
            return self.socket.recv(65536).decode()
        if self.to.protocol == "tcp":
            self.greeting = self.greeting or read_line(self.socket)
            self.socket.sendall(f"{message}\n".encode())
            return self.greeting + read_line(self.socket)
        self.socket.sendall(f"GET /{message} HTTP/1.1\r\nhost: app.test\r\n\r\n".encode())
        with http.client.HTTPResponse(self.socket) as response:
            response.begin()
            body = response.read().decode()
            reply.routed = ROUTED in response.headers
            if response.status != 200:
                reply.error = f"status {response.status}"
                raise ValueError(body)
        return body


def call(netns: Netns, to: Target, timeout: float) -> Reply:
    """One call on a new connection or flow."""
    try:
        with Conversation(netns, to, timeout) as conversation:
            return conversation.call()
    except OSError as error:
        return Reply(new_marker(), type(error).__name__)


@contextlib.contextmanager
def endless(netns: Netns, to: Target, timeout: float) -> Iterator[socket.socket]:
    """A connection with an HTTP response that has begun, and that the server never ends."""
    with connect(netns, to, timeout) as stream:
        stream.sendall(b"GET /endless HTTP/1.1\r\nhost: app.test\r\n\r\n")
        if not (head := read_line(stream)).startswith("HTTP/1.1 200"):
            raise ValueError(head)
        yield stream


def is_open(stream: socket.socket) -> bool:
    """Discards what has arrived, and does not wait for more."""
    stream.setblocking(False)
    try:
        read_all(stream)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


def get(netns: Netns, to: Target, path: str, host: str = "app.test", headers: dict[str, str] | None = None) -> tuple[int, str]:
    """The status and the location or else the body of a response; status 0 if there is none."""
    fields = "".join(f"{name}: {value}\r\n" for name, value in (headers or {}).items())
    try:
        with connect(netns, to, 5) as stream, http.client.HTTPResponse(stream) as response:
            stream.sendall(f"GET {path} HTTP/1.1\r\nhost: {host}\r\n{fields}connection: close\r\n\r\n".encode())
            response.begin()
            return response.status, response.getheader("location") or response.read().decode()
    except (OSError, http.client.HTTPException):
        return 0, ""
