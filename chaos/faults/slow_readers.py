"""Thousands of downloads whose clients pause, through peers with the chart's memory limit."""

from __future__ import annotations

import contextlib
import json
import os
import select
import socket
import ssl
import struct
from pathlib import Path
from typing import Any

from mesh import cgroup, manifests
from mesh.fault import Fault, Skipped
from mesh.transfers import LIMIT, PERIOD, READERS, Observer, Reader, Senders, Transfers
from testkit import objects, tls

# Added to a node's number, for the address of its pod.
POD = 20
POD_PORT, PLAIN_PORT, TLS_PORT = 9081, 8081, 8443
HOST = "slow.chaos"
HEAD = b"HTTP/1.1 200 OK\r\ncontent-length: 1000000000\r\n\r\n"
DATA, HEADERS, SETTINGS, PING, WINDOW_UPDATE = 0, 1, 4, 6, 8
ACK, END_STREAM, END_HEADERS = 1, 1, 4


class Http1Reader(Reader):
    def request(self) -> None:
        self.stream.sendall(f"GET / HTTP/1.1\r\nhost: {HOST}\r\n\r\n".encode())

    def receive(self) -> bytes:
        if self.position:
            return super().receive()
        head = self.exactly(12)
        if head != HEAD[:12]:
            raise ConnectionError(head.decode())
        while not head.endswith(b"\r\n\r\n"):
            head += self.exactly(1)
        return super().receive()


class Http2Reader(Http1Reader):
    """One stream. It pauses by flow control, because it must go on responding to PINGs."""

    unread = b""

    def frame(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        self.stream.sendall(len(payload).to_bytes(3, "big") + struct.pack("!BBI", kind, flags, stream) + payload)

    def request(self) -> None:
        self.stream.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self.frame(SETTINGS, 0, 0, b"")
        self.frame(WINDOW_UPDATE, 0, 0, struct.pack("!I", 1 << 30))
        # GET, https, / and the authority, from HPACK's static table.
        self.frame(HEADERS, END_HEADERS | END_STREAM, 1, b"\x82\x87\x84\x01" + bytes([len(HOST)]) + HOST.encode())

    def take_frame(self) -> None:
        header = self.exactly(9)
        kind, payload = header[3], self.exactly(int.from_bytes(header[:3], "big"))
        if kind == DATA:
            self.unread += payload
        elif kind in (PING, SETTINGS) and not header[4] & ACK:
            self.frame(kind, ACK, 0, payload if kind == PING else b"")

    def keep_alive(self) -> None:
        readable = select.poll()
        readable.register(self.stream, select.POLLIN)
        while readable.poll(0) or (isinstance(self.stream, ssl.SSLSocket) and self.stream.pending()):
            self.take_frame()

    def receive(self) -> bytes:
        while not self.unread:
            self.take_frame()
        received, self.unread = self.unread[:PERIOD], self.unread[PERIOD:]
        self.frame(WINDOW_UPDATE, 0, 1, struct.pack("!I", len(received)))
        return received


class SlowReaders(Fault):
    """Invariant: 5,000 slow readers fit in the default memory limit, none is cut, and other clients are served.
    Bound: buffers are large again 30 s after the readers have gone."""

    fleet: Any
    load: Any
    help: Any = "5,000 downloads from a pod on the same node pause: they fit in 1 GiB, and other clients are served"
    order = 48
    short = False
    period = 0.25
    # The allocator keeps what it has been given, far from the limit.
    bounded = False
    # The application protocol with TLS, or None for plain HTTP/1.1.
    protocol: str | None = None
    is_tunnelled = False

    def prepare(self) -> None:
        self.edge = self.fleet.peers[-1]
        # With the open files of some machines, one peer takes fewer streams than there are readers.
        self.hosts = self.fleet.peers[:-1] if self.is_tunnelled else [self.edge]
        self.cgroups: list[Path] = []
        for peer in {self.edge, *self.hosts}:
            folder = cgroup.create(f"{os.path.basename(self.fleet.world.root)}-{peer.node}", LIMIT)
            if not folder:
                raise Skipped("needs a memory cgroup")
            self.cgroups.append(folder)
            peer.wrapper, peer.settings = cgroup.wrapper(folder), {"maxRequestsPerEndpoint": 0}
        self.edge.settings["roles"] = ["gateway"]
        self.client_tls = tls.unverified_client()
        self.client_tls.set_alpn_protocols([self.protocol or "http/1.1"])

    def publish(self) -> None:
        """The readers pause for longer than the default idle timeout on a slow machine."""
        listeners = [objects.listener("http", PLAIN_PORT), objects.listener("https", TLS_PORT, "HTTPS")]
        parameters = {"group": "meshgate.dev", "kind": "GatewayParameters", "name": "slow"}
        ports = [{"name": "http", "port": POD_PORT}]
        endpoints = [objects.endpoint(manifests.pod(POD + peer.number), peer.node) for peer in self.hosts]
        self.fleet.put("slow.json", json.dumps({"apiVersion": "v1", "kind": "List", "items": [
            objects.make(objects.MESHGATE_API, "GatewayParameters", "chaos/slow", spec={"timeouts": {"idle": "1h"}}),
            objects.tls_secret("chaos/tls", tls.self_signed(Path(self.folder), HOST)),
            objects.gateway("chaos/slow", listeners, infrastructure={"parametersRef": parameters}),
            objects.route("chaos/slow", "slow", [objects.forward("readers", POD_PORT)]),
            objects.make("v1", "Service", "chaos/readers", spec={"ports": ports}),
            objects.endpoint_slice("chaos/readers", ports, endpoints),
        ]}))
        self.address = (f"127.{self.edge.number}.2.1", TLS_PORT if self.protocol else PLAIN_PORT)
        self.wait("the Gateway listens", self.listens, 10)
        self.wait("all peers have it", self.fleet.agreed, 10)

    def listens(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(self.address) == 0

    def download(self, senders: Senders) -> Reader:
        stream = socket.create_connection(self.address, 10 * self.slack)
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self.protocol:
            stream = self.client_tls.wrap_socket(stream, server_hostname=HOST)
        reader = (Http2Reader if self.protocol == "h2" else Http1Reader)(stream)
        reader.request()
        served, _ = self.pod.accept()
        served.recv(1 << 16)
        served.sendall(HEAD)
        senders.add(served)
        return reader

    def metric(self, name: str) -> dict[str, float]:
        return {peer.node: peer.metric(name) for peer in (self.edge, *self.hosts)}

    def run(self) -> None:
        self.publish()
        transfers = Transfers(self.download, Observer(self.must, self.metric, self.slack))
        with socket.create_server(("", POD_PORT)) as self.pod, contextlib.closing(transfers):
            self.pod.settimeout(10 * self.slack)
            hosts = " and ".join(peer.node for peer in self.hosts)
            self.broke(f"began {READERS:,} downloads through {self.edge.node} from {hosts}, whose clients pause")
            transfers.stall()
            transfers.resume()
        self.did("closed the clients")
        self.timed("buffers are large again", lambda: not any(self.metric("meshgate_memory_small_buffers").values()), 30)

    def undo(self) -> None:
        # Only an empty cgroup can be removed.
        self.fleet.end()
        for folder in self.cgroups:
            folder.rmdir()


class SlowReadersTunnel(SlowReaders):
    help = "the same over TLS, from pods on other nodes"
    protocol = "http/1.1"
    is_tunnelled = True


class SlowReadersHttp2(SlowReaders):
    help = "the same over HTTP/2 with TLS, from a pod on the same node"
    protocol = "h2"


class SlowReadersHttp2Tunnel(SlowReadersHttp2):
    help = "the same over HTTP/2 with TLS, from pods on other nodes"
    is_tunnelled = True
