"""Load that costs little CPU: many long-lived connections, and a steady rate of new ones."""

import collections
import dataclasses
import resource
import selectors
import socket
import sys
import threading
import time

from mesh import Load, until

# Each stream makes a round trip this often, in seconds. A close or a reset is seen at once.
PERIOD = 10
# A stream that has waited this long for a response counts as broken.
TIMEOUT = 20

UPGRADE = (b"GET /echo HTTP/1.1\r\nHost: web.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
           b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n")


class NewConnections(Load):
    """Ten requests a second to each target, every one on a new connection and never repeated."""

    PERIOD = 0.1
    KEPT = 1


@dataclasses.dataclass
class Stream:
    """A WebSocket that is echoed, or a TCP stream on which the backend responds to HTTP requests."""

    socket: socket.socket
    websocket: bool
    count: int = 0
    expected: bytes = b""  # the end of the response that is outstanding
    received: bytes = b""
    sent_at: float = 0
    confirmed_at: float = 0  # when the last message that got its response was sent

    def send(self) -> None:
        self.count += 1
        token = b"%08d" % self.count
        if self.websocket:
            message, self.expected = b"\x81\x88\0\0\0\0" + token, b"\x81\x08" + token
        else:
            message, self.expected = b"GET /%s HTTP/1.1\r\nHost: web.test\r\n\r\n" % token, b"path=/%s\n" % token
        self.received, self.sent_at = b"", time.time()
        self.socket.sendall(message)

    def receive(self) -> None:
        data = self.socket.recv(4096)
        if not data or not self.expected:
            raise ConnectionError(f"unexpected data {data[:40]!r}" if data else "closed")
        self.received += data
        if self.expected in self.received:
            self.expected, self.confirmed_at = b"", self.sent_at

    def round_trip(self) -> None:
        self.send()
        while self.expected:
            self.receive()


def connect(address: str, port: int, websocket: bool, host: str = "web.test", timeout: float = TIMEOUT) -> Stream:
    """Opens a stream and makes one round trip on it."""
    stream = Stream(socket.create_connection((address, port), timeout), websocket)
    if websocket:
        stream.socket.sendall(UPGRADE.replace(b"web.test", host.encode()))
        stream.expected = b"\r\n\r\n"
        while stream.expected:
            stream.receive()
        if not stream.received.startswith(b"HTTP/1.1 101"):
            raise ConnectionError(f"no upgrade: {stream.received[:80]!r}")
    stream.round_trip()
    return stream


class Streams:
    """Open connections, half of them WebSockets and half TCP streams. A thread uses them and records when one breaks."""

    def __init__(self, address: str, http_port: int, tcp_port: int, count: int) -> None:
        self.address, self.ports, self.count = address, (http_port, tcp_port), count
        self.open: dict[int, Stream] = {}
        self.broken: list[tuple[float, str]] = []  # wall-clock time and reason
        self.selector = selectors.DefaultSelector()
        self.stopped = threading.Event()
        self.thread = threading.Thread(target=self.work, daemon=True)

    def __enter__(self) -> Streams:
        hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        for number in range(self.count):
            try:
                self.open[number] = connect(self.address, self.ports[number % 2], websocket=number % 2 == 0)
            except OSError as error:
                sys.exit(f"cannot open stream {number + 1} of {self.count}: {error!r}")
            self.selector.register(self.open[number].socket, selectors.EVENT_READ, number)
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.stopped.set()
        self.thread.join()
        for stream in self.open.values():
            stream.socket.close()
        self.selector.close()

    def work(self) -> None:
        begun, turns = time.monotonic(), 0
        while not self.stopped.wait(0.1):
            for key, _ in self.selector.select(0):
                self.use(key.data, readable=True)
            due = int((time.monotonic() - begun) / PERIOD * self.count)
            for turn in range(max(turns, due - self.count), due):
                if turn % self.count in self.open:
                    self.use(turn % self.count, readable=False)
            turns = due

    def use(self, number: int, readable: bool) -> None:
        stream = self.open[number]
        try:
            if readable:
                stream.receive()
            elif not stream.expected:
                stream.send()
            elif time.time() - stream.sent_at > TIMEOUT:
                raise TimeoutError("no response")
        except OSError as error:
            self.broken.append((time.time(), f"{'WebSocket' if stream.websocket else 'TCP stream'}: {error}"))
            self.selector.unregister(stream.socket)
            stream.socket.close()
            del self.open[number]

    def confirm(self) -> None:
        """Waits until every stream has either broken or completed a round trip that began after this call."""
        now = time.time()
        until("a round trip on every stream", lambda: all(stream.confirmed_at > now for stream in list(self.open.values())),
              3 * PERIOD + TIMEOUT, 0.2)

    def describe(self, broken: list[tuple[float, str]]) -> str:
        """Counts breaks by their reason and time."""
        counts = collections.Counter(f"{reason} at {time.strftime('%T', time.gmtime(when))}" for when, reason in broken)
        return "; ".join(f"{count} x {what}" for what, count in counts.most_common(8))
