"""Keeps open connections and flows busy in both directions, and checks everything that arrives."""

import contextlib
import dataclasses
import random
import socket
import time

from testkit.polling import repeating

PATTERN = random.Random(2).randbytes(1 << 20) * 2
PERIOD = len(PATTERN) // 2
TICK_SECONDS = 0.01


@dataclasses.dataclass
class Direction:
    """What one socket sends to another. A datagram has the same size and pattern as a write."""

    name: str
    sender: socket.socket
    reader: socket.socket
    size: int
    sent: int = 0
    received: int = 0
    error: str = ""

    def advance(self, is_sending: bool) -> None:
        try:
            with contextlib.suppress(BlockingIOError):
                start = self.sent % PERIOD
                self.sent += self.sender.send(PATTERN[start:start + self.size]) if is_sending else 0
            with contextlib.suppress(BlockingIOError):
                while not self.error:
                    self.check(self.reader.recv(PERIOD))
        except OSError as error:
            self.error = type(error).__name__

    def check(self, data: bytes) -> None:
        # Datagrams may overtake each other.
        if not data or (self.reader.type == socket.SOCK_STREAM and not PATTERN.startswith(data, self.received % PERIOD)):
            self.error = "wrong bytes" if data else "an early end"
        self.received += len(data)

    def problem(self) -> str:
        is_whole = not self.error and 0 < self.sent == self.received
        return "" if is_whole else f"{self.name}: {self.received} of {self.sent} bytes {self.error}"


class Traffic:
    def __init__(self) -> None:
        self.directions: list[Direction] = []
        self.is_sending = True

    def add(self, name: str, client: socket.socket, server: socket.socket) -> None:
        """Both must be connected, so a datagram from another port is lost."""
        size = 3000 if client.type == socket.SOCK_STREAM else 100
        for end in (client, server):
            end.setblocking(False)
        self.directions += [Direction(f"to {name}", client, server, size), Direction(f"from {name}", server, client, size)]

    def running(self) -> contextlib.AbstractContextManager[None]:
        def advance() -> None:
            for direction in self.directions:
                direction.advance(self.is_sending)

        return repeating(advance, TICK_SECONDS)

    def problems(self, seconds: float) -> list[str]:
        """Stops sending until everything has arrived, for at most that long."""
        time.sleep(20 * TICK_SECONDS)
        self.is_sending = False
        deadline = time.monotonic() + seconds
        while True:
            time.sleep(5 * TICK_SECONDS)
            found = [problem for direction in self.directions if (problem := direction.problem())]
            if not found or time.monotonic() > deadline:
                self.is_sending = True
                return found
