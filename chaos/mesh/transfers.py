"""Endless transfers with slow readers, and what they must not do to a peer's memory.

The readers and the peers have the kernel's default buffers. The senders always have more to send, but keep little of it in
their own sockets, because all these share one machine's limit on TCP memory.
"""

from __future__ import annotations

import contextlib
import random
import resource
import select
import socket
import ssl
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass

READERS = 5000
# The gateway's default in manifests/chart/values.yaml.
LIMIT = 1 << 30
# Every so many readers are fast for their first bytes, which lets the kernel enlarge its buffers.
FAST_EVERY, FAST_BYTES = 50, 2 << 20
RESUMED_BYTES = 1 << 20
# Linux's number. A Python that was built with old kernel headers, such as conda-forge's, lacks the constant.
TCP_NOTSENT_LOWAT = 25
# A prime, so that no loss of whole buffers goes unnoticed.
PERIOD = 65521
PATTERN = memoryview(random.Random(0).randbytes(PERIOD) * 3)


class Senders:
    """Writes the pattern to each of its sockets, as fast as that takes it."""

    def __init__(self) -> None:
        self.events = select.epoll()
        self.sockets: dict[int, socket.socket] = {}
        self.positions: dict[int, int] = {}
        self.failed = 0
        self.stop = threading.Event()
        self.thread = threading.Thread(target=self.send, daemon=True)
        self.thread.start()

    def add(self, stream: socket.socket) -> None:
        stream.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, 4096)
        stream.setblocking(False)
        self.sockets[stream.fileno()], self.positions[stream.fileno()] = stream, 0
        self.events.register(stream, select.EPOLLOUT)

    def send(self) -> None:
        while not self.stop.is_set():
            for descriptor, _ in self.events.poll(0.1):
                start = self.positions[descriptor] % PERIOD
                try:
                    self.positions[descriptor] += self.sockets[descriptor].send(PATTERN[start:start + PERIOD])
                except BlockingIOError:
                    pass
                except OSError:
                    self.failed += 1
                    self.events.unregister(descriptor)

    def sent(self) -> int:
        return sum(list(self.positions.values()))

    def close(self) -> None:
        self.stop.set()
        self.thread.join()
        for stream in self.sockets.values():
            stream.close()
        self.events.close()


class Reader:
    """Reads the pattern from a socket when told to."""

    def __init__(self, stream: socket.socket | ssl.SSLSocket) -> None:
        self.stream = stream
        self.position = 0

    def receive(self) -> bytes:
        """The next bytes of the pattern, at most PERIOD of them."""
        return self.stream.recv(PERIOD)

    def keep_alive(self) -> None:
        """Does what the protocol needs of a reader that pauses."""

    def exactly(self, count: int) -> bytes:
        received = b""
        while len(received) < count:
            part = self.stream.recv(count - len(received))
            if not part:
                raise ConnectionError(f"closed after {self.position} bytes")
            received += part
        return received

    def read(self, count: int) -> None:
        end = self.position + count
        while self.position < end:
            received, start = self.receive(), self.position % PERIOD
            if not received or received != PATTERN[start:start + len(received)].tobytes():
                raise ConnectionError(f"{'wrong bytes' if received else 'closed'} at {self.position}")
            self.position += len(received)


@dataclass
class Observer:
    """How a test reports, and sees its peers."""

    must: Callable[[str, bool, str], None]
    # A metric of each peer, by its name.
    metric: Callable[[str], dict[str, float]]
    slack: float


class Transfers:
    """`connect` opens one transfer, and gives its sending socket to the senders."""

    def __init__(self, connect: Callable[[Senders], Reader], observer: Observer) -> None:
        _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
        self.connect, self.observer = connect, observer
        self.senders = Senders()
        self.readers: list[Reader] = []
        self.peaks: dict[str, float] = {}
        self.kept_alive = time.monotonic()

    def sample(self) -> None:
        if time.monotonic() > self.kept_alive + 10:
            self.kept_alive = time.monotonic()
            for reader in self.readers:
                reader.keep_alive()
        for peer, used in self.observer.metric("meshgate_memory_used_bytes").items():
            self.peaks[peer] = max(used, self.peaks.get(peer, 0))

    def stall(self) -> None:
        """Opens all transfers, and waits until every buffer on their way is full."""
        problem = ""
        try:
            for number in range(READERS):
                self.readers.append(self.connect(self.senders))
                self.readers[-1].read(1 if number % FAST_EVERY else FAST_BYTES)
                if number % 200 == 0:
                    self.sample()
        except OSError as error:
            problem = f", then {error!r}"
        deadline, sent = time.monotonic() + 30 * self.observer.slack, -1
        while sent != (sent := self.senders.sent()) and time.monotonic() < deadline:
            time.sleep(2)
            self.sample()
        peaks = ", ".join(f"{int(used) >> 20} MiB on {peer}" for peer, used in self.peaks.items())
        shedding = any(self.observer.metric("meshgate_memory_shedding").values())
        self.observer.must(f"{READERS:,} slow readers fit in {LIMIT >> 20} MiB without shedding", not problem and not shedding,
                           f"{len(self.readers):,} readers{problem}; at most {peaks}")

    def resume(self) -> None:
        """Some of the readers go on, of those that were fast and of the others."""
        resumed = self.readers[::FAST_EVERY * 2] + self.readers[1::FAST_EVERY * 2]
        errors, longest = [], 0.0
        for reader in resumed:
            self.sample()
            began = time.monotonic()
            try:
                reader.read(RESUMED_BYTES)
            except OSError as error:
                errors.append(repr(error))
            longest = max(longest, time.monotonic() - began)
        self.observer.must(f"{len(resumed)} of them read another {RESUMED_BYTES >> 20} MiB intact", not errors,
                           ", ".join(errors[:3]) or f"each within {longest:.2f} s")
        closed = sum(self.observer.metric("meshgate_memory_stalled_connections_closed_total").values())
        self.observer.must("no transfer is cut", not closed and not self.senders.failed,
                           f"{closed:.0f} closed for lack of memory, {self.senders.failed} senders failed")

    def close(self) -> None:
        self.senders.close()
        for reader in self.readers:
            with contextlib.suppress(OSError):
                reader.stream.close()
