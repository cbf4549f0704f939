"""The scenario `lagging-gateway` of conformance/ambient: strict pods start on node2 while node1's gateway cannot learn of them."""

import contextlib
import ipaddress
import pathlib
import socket
import time
from collections.abc import Iterator

from capture import Packet, capture
from mesh import Lab, Report, until
from pods import WEB_PORT, Namespace, Pod, machine_pid, network_of, wait_for_enrollment
from testkit.peers import SYNC_PORT, TUNNEL_PORT
from testkit.polling import repeating

SECRET = b"for the new pod only"
# It is on the hooks input and output, so it affects the gateway in the node's network and no pod.
RULES = """
table inet lagging {{
  chain in {{ type filter hook input priority -10; th sport {{ {ports} }} drop; th dport {{ {ports} }} drop; }}
  chain out {{ type filter hook output priority -10; th sport {{ {ports} }} drop; th dport {{ {ports} }} drop; }}
}}
"""


@contextlib.contextmanager
def cut_off(lab: Lab, *ports: int) -> Iterator[None]:
    """Drops the packets that node1's gateway exchanges on these ports."""
    lab.cluster("enter", "node1", "nft", RULES.format(ports=", ".join(map(str, ports))))
    try:
        yield
    finally:
        lab.cluster("enter", "node1", "nft", "delete table inet lagging")


def last_address_file(lab: Lab) -> pathlib.Path:
    """The pod network gives node2's next pod the first free address after the one in this file."""
    return pathlib.Path(f"/proc/{machine_pid(lab, 'node2')}/root/run/cni-addresses/pods/last_reserved_ip.0")


@contextlib.contextmanager
def dialling(client: Pod, address: str) -> Iterator[None]:
    """Keeps sending datagrams from a pod, each as a new flow."""
    def send() -> None:
        with contextlib.suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as flow:
            flow.sendto(SECRET, (address, WEB_PORT))

    with network_of(client.pid()), repeating(send, 0.05):
        yield


def count_plain(packets: list[Packet]) -> int:
    return sum(SECRET in packet.data for packet in packets)


def start_seconds(space: Namespace, name: str) -> float:
    """The time from the creation of a pod on node2 until it has an address, which it gets after the plugin has returned."""
    begun = time.monotonic()
    pod = space.start(name, "node2")
    until(f"the pod {name} has an address", pod.addresses, 60, 0.1)
    return time.monotonic() - begun


def check_unused_address(report: Report, space: Namespace, client: Pod) -> None:
    """Gossip goes on, so the mesh would wait for the gateway for ever."""
    lab = space.lab
    address = str(ipaddress.ip_address(last_address_file(lab).read_text()) + 1)
    with cut_off(lab, SYNC_PORT), capture(machine_pid(lab, "control"), "br0") as packets, dialling(client, address):
        pod = space.start("unused", "node2").wait()
        time.sleep(2)
    refusals = pod.events("FailedCreatePodSandBox")
    report.holds("a strict pod starts at its first attempt although a live gateway cannot be told", not refusals and pod.addresses()[0] == address,
                 f"{refusals}; it has {pod.addresses()} and not {address}")
    report.holds(f"that gateway's strict pod sends it {count_plain(packets)} plain datagrams", not count_plain(packets))


def check_reused_address(report: Report, space: Namespace, outside: Namespace, client: Pod) -> None:
    lab = space.lab
    earlier = outside.start("earlier", "node2").wait()
    address = earlier.addresses()[0]
    until("the client reaches the pod outside the mesh", lambda: client.run("/web", "udp", f"{address}:{WEB_PORT}")[0], 60, 0.5)
    with cut_off(lab, SYNC_PORT):
        lab.kubectl("-n", outside.name, "delete", "pod", earlier.name, "--timeout=60s")
        last_address_file(lab).write_text(str(ipaddress.ip_address(address) - 1))
        with capture(machine_pid(lab, "control"), "br0") as packets, dialling(client, address):
            pod = space.start("reused", "node2")
            until("the pod starts or is refused", lambda: pod.addresses() or pod.events("FailedCreatePodSandBox"), 60, 0.3)
        report.holds(f"the gateway still sends plain text to the address of an earlier pod: {count_plain(packets)} datagrams", count_plain(packets) > 0)
        report.holds("no strict pod starts at that address", address not in pod.addresses() and bool(pod.events("FailedCreatePodSandBox")))
    pod.wait()


def check_udp_service(report: Report, space: Namespace) -> None:
    """kube-proxy could learn the new endpoint, and lead a strict pod's datagrams there."""
    space.expose("udp", "endpoint", WEB_PORT)
    start_seconds(space, "after-service")
    with cut_off(space.lab, SYNC_PORT):
        pod = space.start("endpoint", "node2")
        until("the pod starts or is refused", lambda: pod.addresses() or pod.events("FailedCreatePodSandBox"), 60, 0.3)
        report.holds("no strict pod starts in a namespace with a UDP Service", not pod.addresses())
    pod.wait()


def lagging_gateway(lab: Lab, report: Report) -> None:
    if lab.cni == "cilium" or not last_address_file(lab).exists():
        print("      left out: this pod network has no host-local addresses in the test cluster's folder")
        return
    with Namespace(lab, "ambient-lagging", "strict") as space, Namespace(lab, "ambient-lagging-outside") as outside:
        client = space.start("client", "node1").wait()
        wait_for_enrollment(client)
        healthy = start_seconds(space, "healthy")
        with cut_off(lab, SYNC_PORT, TUNNEL_PORT):
            print(f"      a strict pod has its address after {start_seconds(space, 'vanished'):.1f} s while a node vanishes, and {healthy:.1f} s otherwise")
        lab.settled()
        check_unused_address(report, space, client)
        check_reused_address(report, space, outside, client)
        check_udp_service(report, space)
    lab.settled()
