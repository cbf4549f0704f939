"""A packet capture on every interface of a node but loopback: the link between the nodes, and the pods' veths."""

import contextlib
import ctypes
import re
import secrets
import select
import socket
import struct
import threading
from collections.abc import Iterator

from inpod.netns import Netns

LINK = "uplink"
MARKER = re.compile(rb"MARKER-[0-9a-f]{16}")
ETH_P_ALL, ETH_P_IP, ETH_P_IPV6 = 3, 0x800, 0x86DD
SO_RCVBUFFORCE, SOL_PACKET, PACKET_STATISTICS = 33, 263, 6
SO_ATTACH_FILTER, SO_DETACH_FILTER, BPF_RETURN = 26, 27, 6
SYN, ACK = 0x02, 0x10


def new_marker() -> str:
    return f"MARKER-{secrets.token_hex(8)}"


def ends(ethertype: int, packet: bytes) -> tuple[str, str, str] | None:
    """Source, destination and port of a datagram, or of a TCP segment that opens a connection or has data."""
    if ethertype == ETH_P_IP:
        family, protocol, start, addresses = socket.AF_INET, packet[9], (packet[0] & 15) * 4, (packet[12:16], packet[16:20])
    elif ethertype == ETH_P_IPV6:
        family, protocol, start, addresses = socket.AF_INET6, packet[6], 40, (packet[8:24], packet[24:40])
    else:
        return None
    body = packet[start:]
    if protocol == socket.IPPROTO_TCP:
        if body[13] & (SYN | ACK) != SYN and len(body) <= (body[12] >> 4) * 4:
            return None
    elif protocol != socket.IPPROTO_UDP:
        return None
    port = f"{int.from_bytes(body[2:4], 'big')}/{'tcp' if protocol == socket.IPPROTO_TCP else 'udp'}"
    return socket.inet_ntop(family, addresses[0]), socket.inet_ntop(family, addresses[1]), port


class Wire:
    def __init__(self, nodes: list[Netns]) -> None:
        self.lock = threading.Lock()
        self.markers: dict[str, set[str]] = {}
        self.packets: set[tuple[str, str, str]] = set()
        self.sockets = [node.open(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETH_P_ALL)) for node in nodes]
        for tap in self.sockets:
            tap.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 128 << 20)
            tap.setblocking(False)
        threading.Thread(target=self.follow, daemon=True).start()

    def follow(self) -> None:
        while select.select(self.sockets, [], []):
            self.drain()

    def drain(self) -> None:
        """The kernel queues a packet here before it delivers it, so afterwards every delivered packet is recorded."""
        with self.lock:
            for tap in self.sockets:
                while True:
                    try:
                        packet, (interface, ethertype, *_) = tap.recvfrom(1 << 17)
                    except BlockingIOError:
                        break
                    if interface == "lo":
                        continue
                    for marker in set(MARKER.findall(packet)):
                        self.markers.setdefault(marker.decode(), set()).add(interface)
                    if found := ends(ethertype, packet):
                        self.packets.add(found)

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Records nothing meanwhile, which bulk traffic needs."""
        keep_nothing = ctypes.create_string_buffer(struct.pack("HBBI", BPF_RETURN, 0, 0, 0))
        for tap in self.sockets:
            tap.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(keep_nothing)))
        try:
            yield
        finally:
            for tap in self.sockets:
                tap.setsockopt(socket.SOL_SOCKET, SO_DETACH_FILTER, 0)

    def interfaces_with(self, marker: str) -> set[str]:
        """The interfaces that a marker has crossed in plain text."""
        self.drain()
        with self.lock:
            return set(self.markers.get(marker, ()))

    def sent_by(self, addresses: set[str]) -> list[str]:
        """Plain packets from these addresses. A refused SYN carries no marker, but is seen here."""
        self.drain()
        with self.lock:
            return sorted(f"{source} > {to} {port}" for source, to, port in self.packets if source in addresses)

    def forget(self) -> None:
        self.drain()
        with self.lock:
            self.markers.clear()
            self.packets.clear()

    def dropped(self) -> int:
        """Packets that the capture has missed since the last call."""
        return sum(struct.unpack("II", tap.getsockopt(SOL_PACKET, PACKET_STATISTICS, 8))[1] for tap in self.sockets)
