"""Clients that send numbered calls to the pod of chaos/clients, and never repeat one."""

import contextlib
import dataclasses
import functools
import http.client
import itertools
import json
import queue
import socket
import time
import urllib.parse
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path

from inpod.real_clients import programs
from inpod.real_clients.driver import Driver
from inpod.real_clients.script import Plan
from testkit import polling
from testkit.objects import Object

HOST = "shop.example"
GRPC_HOST = "grpc.shop.example"
SECONDS = 30
UPLOAD_BYTES = 300 * 1024
NUMBERS = itertools.count(1)
# Sends the call with this number. Raises one of FAILURES unless the pod has confirmed it.
Send = Callable[[int], None]


class BadResponse(Exception):
    """A call has ended without the pod's confirmation."""


FAILURES = (BadResponse, OSError, http.client.HTTPException, queue.Empty)


@dataclasses.dataclass(frozen=True)
class Call:
    number: int
    client: str
    began: float
    ended: float
    # Empty after a success.
    error: str


def plan(number: int, status: int) -> str:
    return json.dumps({**vars(Plan(status=status)), "call": number})


def target(path: str, number: int, status: int) -> str:
    return f"{path}?{urllib.parse.urlencode({'plan': plan(number, status)})}"


def confirm(summary: bytes, message: bytes) -> None:
    """Checks the pod's digest of the one message that it has received."""
    digest = zlib.crc32(message + b"\n")
    if f"received 1/{digest:08x}".encode() not in summary:
        raise BadResponse(summary[:200].decode(errors="replace").strip())


def poster(address: str, size: int) -> Send:
    connection = http.client.HTTPConnection(address, timeout=SECONDS)
    filler = b"".join(b"%d," % index for index in range(size))[:size]

    def send(number: int) -> None:
        body = b"%d:" % number + filler
        try:
            connection.request("POST", target("/fetch", number, 200), body, {"Host": HOST})
            confirm(connection.getresponse().read(), body)
        except FAILURES:
            connection.close()
            raise

    return send


class WebSocket:
    def __init__(self, address: str, number: int) -> None:
        host, _, port = address.partition(":")
        with socket.create_connection((host, int(port)), SECONDS) as connection:
            self.stream = connection.makefile("rwb")
        self.message = b"%d" % number
        self.write(f"GET {target('/websocket', number, 1000)} HTTP/1.1\r\nHost: {HOST}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
                   "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n".encode())
        status = self.stream.readline()
        http.client.parse_headers(self.stream)
        if b" 101 " not in status:
            self.stream.close()
            raise BadResponse(status.decode().strip())

    def write(self, data: bytes) -> None:
        self.stream.write(data)
        self.stream.flush()

    def finish(self) -> None:
        """Sends a binary message, and the text message after which the pod closes with its summary."""
        def frame(opcode: int, payload: bytes) -> bytes:
            return bytes([0x80 | opcode, 0x80 | len(payload), 0, 0, 0, 0]) + payload

        with self.stream:
            self.write(frame(2, self.message) + frame(1, b""))
            head = self.stream.read(2)
            confirm(self.stream.read(head[1]) if len(head) == 2 else b"the WebSocket was cut", self.message)
            self.write(frame(8, b""))


def websocket_opener(address: str) -> Send:
    return lambda number: WebSocket(address, number).finish()


def grpc_caller(address: str, log: Path) -> Send:
    driver = Driver([*programs.command("grpc-go"), "", GRPC_HOST], None, log)
    driver.wait_until_ready()
    driver.send([{"do": "connect", "connection": 0, "target": address, "transport": "h2c"}])

    def send(number: int) -> None:
        inbox: queue.SimpleQueue[Object] = queue.SimpleQueue()
        driver.inboxes[number] = inbox
        steps = [{"action": "send", "amount": 100}, {"action": "close"}]
        driver.send([{"do": "start", "connection": 0, "call": number, "shape": "stream_stream", "steps": steps, "plan": plan(number, 0)}])
        result = inbox.get(timeout=SECONDS)["result"]
        if result["status"] or not result["trailers"].get("received", [""])[0].startswith("1/"):
            raise BadResponse(f"gRPC status {result['status']}: {result['reason']}")

    return send


class Load:
    """Each kind of client, on each gateway peer. A client has one call open at a time."""

    def __init__(self, addresses: list[str], folder: Path) -> None:
        self.calls: list[Call] = []
        # With the pause between two calls, in seconds.
        self.clients: dict[str, tuple[Send, float]] = {}
        for address in addresses:
            self.clients |= {
                f"POST a to {address}": (poster(address, 100), 0.01),
                f"POST b to {address}": (poster(address, 100), 0.01),
                f"upload to {address}": (poster(address, UPLOAD_BYTES), 0.1),
                f"WebSocket to {address}": (websocket_opener(address), 0.1),
                f"gRPC to {address}": (grpc_caller(address, folder / f"grpc-{address}.log"), 0.05),
            }

    def call(self, client: str) -> None:
        number = next(NUMBERS)
        began = time.monotonic()
        error = ""
        try:
            self.clients[client][0](number)
        except FAILURES as failure:
            error = repr(failure)
        self.calls.append(Call(number, client, began, time.monotonic(), error))

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            for client, (_, pause) in self.clients.items():
                stack.enter_context(polling.repeating(functools.partial(self.call, client), pause))
            yield

    def since(self, moment: float) -> list[Call]:
        """The calls that began after a moment, and have ended."""
        return [call for call in self.calls if call.began > moment]
