"""More slow clients than a peer has memory for."""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import os
import resource
import socket
import time
from typing import Any

from mesh import cgroup, ledger, manifests
from mesh.fault import Fault

LIMIT = 128 << 20
# Together they would need several times the limit.
CLIENTS, BATCH = 1500, 10
# The number in the address of the pod that they ask for.
SLOW_POD = 20
HEAD = b" / HTTP/1.1\r\nhost: slow.chaos\r\nx-padding: " + b"x" * 30_000
DOWNLOAD = b"GET" + HEAD + b"\r\n\r\n"
UPLOAD = b"POST" + HEAD + b"\r\ncontent-length: 1000000000\r\n\r\n"
CHUNK = bytes(1 << 16)


class SlowPod(asyncio.Protocol):
    """One connection of a pod that never reads an upload, and whose downloads never end."""

    def __init__(self, transports: list[asyncio.Transport]) -> None:
        self.transports = transports

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport
        self.transports.append(transport)

    def data_received(self, data: bytes) -> None:
        self.transport.pause_reading()
        if data.startswith(b"GET"):
            self.transport.write(b"HTTP/1.1 200 OK\r\ncontent-length: 1000000000\r\n\r\n" + CHUNK * 4)


def was_shed(client: socket.socket) -> bool:
    """Whether the peer has closed the connection or responded with 503."""
    try:
        return client.recv(12, socket.MSG_PEEK) in (b"", b"HTTP/1.1 503")
    except BlockingIOError:
        return False
    except OSError:
        return True


class Overload(Fault):
    """Invariant: near its memory limit a peer sheds new work, finishes running requests, stays ready and replicates.
    Bound: within 15 s it serves again, by resetting connections that have stalled."""

    fleet: Any
    load: Any
    help: Any = "slow readers and uploads fill a peer's memory: it sheds with 503, is not killed, and recovers"
    order = 47

    def prepare(self) -> None:
        self.peer = self.fleet.peers[-1]
        self.clients: list[socket.socket] = []
        self.transports: list[asyncio.Transport] = []
        self.cgroup = cgroup.create(os.path.basename(self.fleet.world.root), LIMIT)
        self.peer.settings = {"roles": ["gateway"], "maxRequestsPerEndpoint": 0}
        if self.cgroup:
            self.peer.wrapper = cgroup.wrapper(self.cgroup)
        else:
            self.peer.settings["memoryLimitBytes"] = LIMIT
        self.did(f"limited {self.peer.node} to {LIMIT >> 20} MiB with {'a cgroup' if self.cgroup else 'memoryLimitBytes'}")
        _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
        self.fleet.put("slow.yaml", manifests.service("slow", [(SLOW_POD, self.peer.node)]))

    def run(self) -> None:
        loop = self.load.loop
        listen = loop.create_server(lambda: SlowPod(self.transports), manifests.pod(SLOW_POD), manifests.POD_PORT,
                                    backlog=CLIENTS)
        server = asyncio.run_coroutine_threadsafe(listen, loop).result()
        self.load.pods.held.add("running")
        running = self.send("/running")
        self.broke(f"sent {self.peer.node} {CLIENTS:,} clients with large requests that stall",
                   ledger.sent_to(self.peer, "which sheds load"),
                   ledger.Allowance(f"requests through other peers for the pod on {self.peer.node}",
                                    lambda request: request.target == f"on-{self.peer.number}"))
        self.flood()
        self.while_shedding()
        self.load.pods.held.clear()
        status = running.getresponse().status
        self.must("a request from before the overload finishes", status == 200, f"status {status}")
        running.close()

        self.timed("it resets stalled connections, and serves again", self.has_made_room, 15)
        loop.call_soon_threadsafe(server.close)
        self.end_clients()
        self.did("closed the slow clients")
        self.timed("it has stopped shedding", lambda: not self.peer.metric("meshgate_memory_shedding"), 10)
        self.note(f"it then uses {self.used() >> 20} MiB")
        began, ended = (len(self.peer.said(words)) for words in ("memory is near its limit", "memory has recovered"))
        self.must("it logs that it sheds load", began > 0, f"{began} x shedding, {ended} x recovered")

    def used(self) -> int:
        return int(self.peer.metric("meshgate_memory_used_bytes"))

    def has_made_room(self) -> bool:
        return self.peer.metric("meshgate_memory_stalled_connections_closed") > 0 and self.peer.probe() is not None

    def send(self, path: str) -> http.client.HTTPConnection:
        """Sends a request for a healthy pod through the overloaded peer."""
        connection = http.client.HTTPConnection(self.peer.edge, manifests.PORT, timeout=10 * self.slack)
        connection.request("GET", path, headers={"Host": f"on-{self.peer.number}.chaos"})
        return connection

    def add_clients(self) -> None:
        """Opens a batch of connections, fills their buffers, and closes those that were shed."""
        self.check(self.peer.alive(), f"the peer survives; observed: it exited with {len(self.clients)} slow clients")
        for number in range(BATCH):
            client = socket.socket()
            self.clients.append(client)
            client.settimeout(5 * self.slack)
            with contextlib.suppress(OSError):
                client.connect((self.peer.edge, manifests.PORT))
                client.sendall(UPLOAD if number % 2 else DOWNLOAD)
            client.setblocking(False)
        time.sleep(0.01 + 0.01 * self.slack)
        for client in self.clients[-BATCH:][1::2]:
            with contextlib.suppress(OSError):
                for _ in range(4):
                    client.send(CHUNK)
        for client in list(filter(was_shed, self.clients)):
            self.clients.remove(client)
            client.close()

    def flood(self) -> None:
        peak = 0
        for batch in range(CLIENTS // BATCH):
            self.add_clients()
            if batch % 10 == 0:
                peak = max(peak, self.used())
        self.must(f"it stays below {LIMIT >> 20} MiB", peak < LIMIT,
                  f"at most {peak >> 20} MiB, with {len(self.clients):,} of the slow clients admitted")

    def sheds(self) -> bool:
        """Whether a request gets the 503. If it is served, adds to the load."""
        with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(self.send("/new")) as sent:
            response = sent.getresponse()
            if response.status == 503:
                return bool(response.getheader("retry-after")) and response.read().startswith(b"low_memory")
        self.add_clients()
        return False

    def refuses_streams(self) -> bool:
        """Whether the clients of other peers have been told that this one is overloaded."""
        self.sheds()
        return any(failure.peer != self.peer.number and "overloaded" in failure.reason
                   for failure in self.load.failures())

    def while_shedding(self) -> None:
        self.eventually("a new request gets 503", self.sheds, 5)
        self.eventually("streams from other peers are refused", self.refuses_streams, 5)
        ready = self.peer.ready()
        self.must("it stays ready", ready, "ready" if ready else "not ready")
        before = self.head(self.peer)
        self.fleet.edit()
        self.timed("it applies an edit meanwhile", lambda: self.head(self.peer) > before, 2)

    def end_clients(self) -> None:
        for client in self.clients:
            client.close()
        for transport in list(self.transports):
            self.load.loop.call_soon_threadsafe(transport.abort)

    def undo(self) -> None:
        for client in self.clients:
            client.close()
        if self.cgroup:
            # Only an empty cgroup can be removed.
            self.fleet.end()
            self.cgroup.rmdir()
