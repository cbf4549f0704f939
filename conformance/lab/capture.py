"""Packet captures with tcpdump."""

import contextlib
import dataclasses
import ipaddress
import signal
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

TCP, UDP = 6, 17
PCAP_HEADER, RECORD_HEADER, ETHERNET_HEADER = 24, 16, 14
IP_ETHER_TYPES = (b"\x08\x00", b"\x86\xdd")
# The port of both Flannel and Cilium.
VXLAN_PORT = 8472
UDP_AND_VXLAN_HEADERS = 16


@dataclasses.dataclass(frozen=True)
class Packet:
    protocol: int
    source: str
    destination: str
    port: int  # of the destination
    data: bytes

    def __str__(self) -> str:
        return f"{'TCP' if self.protocol == TCP else 'UDP'} {self.source} > {self.destination} port {self.port}"


def parse_frame(frame: bytes) -> Packet | None:
    """Returns the TCP or UDP packet in an Ethernet frame. Of VXLAN, it returns the inner packet."""
    if frame[ETHERNET_HEADER - 2:ETHERNET_HEADER] not in IP_ETHER_TYPES:
        return None
    data = frame[ETHERNET_HEADER:]
    if data[0] >> 4 == 4:
        protocol, source, destination, header = data[9], data[12:16], data[16:20], 4 * (data[0] & 15)
    else:
        protocol, source, destination, header = data[6], data[8:24], data[24:40], 40
    port = int.from_bytes(data[header + 2:header + 4], "big")
    if protocol == UDP and port == VXLAN_PORT:
        return parse_frame(data[header + UDP_AND_VXLAN_HEADERS:])
    if protocol not in (TCP, UDP):
        return None
    return Packet(protocol, str(ipaddress.ip_address(source)), str(ipaddress.ip_address(destination)), port, data)


def parse(pcap: bytes) -> Iterator[Packet]:
    """Reads the TCP and UDP packets of an Ethernet capture that this machine wrote."""
    offset = PCAP_HEADER
    while offset < len(pcap):
        (length,) = struct.unpack_from("=I", pcap, offset + 8)
        start = offset + RECORD_HEADER
        offset = start + length
        if packet := parse_frame(pcap[start:offset]):
            yield packet


@contextlib.contextmanager
def capture(pid: int, interface: str) -> Iterator[list[Packet]]:
    """Captures in the network namespace of a process. The list is filled when the block ends."""
    packets: list[Packet] = []
    # The API server's and the kubelets' traffic is TLS, and would make up most of the file.
    wanted = "(tcp or udp) and not tcp port 6443 and not tcp port 10250"
    command = ["nsenter", f"--net=/proc/{pid}/ns/net", "tcpdump", "-n", "-Z", "root", "-B", "65536", "-i", interface, "-w", "-", wanted]
    with tempfile.TemporaryFile() as file, subprocess.Popen(command, stdout=file, stderr=subprocess.PIPE, text=True) as tcpdump:
        assert tcpdump.stderr
        try:
            if "listening on" not in (line := tcpdump.stderr.readline()):
                sys.exit(f"tcpdump did not start: {line}")
            yield packets
            # The kernel hands over a buffer that is not full after one second.
            time.sleep(1.5)
        finally:
            tcpdump.send_signal(signal.SIGINT)
        if "\n0 packets dropped by kernel" not in (summary := tcpdump.stderr.read()):
            sys.exit(f"the capture is incomplete: {summary}")
        tcpdump.wait()
        file.seek(0)
        packets.extend(parse(file.read()))
