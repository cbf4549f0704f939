"""Pods with a second interface or a guest, and sockets that are bound to an interface."""

import contextlib
import socket
from collections.abc import Iterator

from inpod import client, server
from inpod.check import TRANSPORTS, Call, Run, check, direct
from inpod.checks.handshakes import ENROLLED, handshake, tcp_ports
from inpod.client import Target
from inpod.netns import Netns
from inpod.pod import FAMILIES, PORTS, Pod
from testkit import polling

# Inside the captured ranges.
GUEST = ("10.88.0.2", "fd00:88::2")
FORWARDED = 2200
ENDINGS = (b"reset\n", b"finish\n", b"reset\n")
NAT = f"""table inet own {{
    chain arriving {{ type nat hook prerouting priority dstnat;
        iifname "eth0" tcp dport {{ {FORWARDED}, {server.EXEMPT_TCP} }} dnat ip to {GUEST[0]}:{server.EXEMPT_TCP}
        iifname "eth0" tcp dport {{ {FORWARDED}, {server.EXEMPT_TCP} }} dnat ip6 to [{GUEST[1]}]:{server.EXEMPT_TCP}
    }}
    chain confine {{ type filter hook forward priority 0; tcp dport {server.OTHER_TCP} drop; }}
    chain leaving {{ type nat hook postrouting priority srcnat; ip saddr {GUEST[0]} masquerade; iifname "net1" masquerade; }}
}}"""


@contextlib.contextmanager
def guest_of(run: Run, pod: Pod) -> Iterator[Netns]:
    """A host behind the pod's second interface. Its server has the pod's name."""
    guest = Netns(run.cluster.folder / f"guest-{pod.veth}")
    pod.netns.sysctl({"ipv4/ip_forward": 1, "ipv6/conf/all/forwarding": 1})
    pod.netns.ip(f"""link add net1 up type veth peer name eth0 netns {guest.path}
        address add 10.88.0.1/24 dev net1
        address add fd00:88::1/64 dev net1 nodad
        address add fe80::1/64 dev net1 nodad""")
    guest.ip(f"""link set lo up
        link set eth0 up
        address add {GUEST[0]}/24 dev eth0
        address add {GUEST[1]}/64 dev eth0 nodad
        address add fe80::2/64 dev eth0 nodad
        route add default via 10.88.0.1
        route add default via fd00:88::1""")
    application = server.Server(pod.key, guest)
    try:
        yield guest
    finally:
        application.close()
        guest.delete()


def tcp(calls: list[Call]) -> list[Call]:
    return [call for call in calls if call.target.protocol == "tcp"]


def reuse_port(guest: Netns, far: Pod, timeout: float, ending: bytes) -> str:
    """Connects from a fixed port, and has the server end the connection. Returns the server's name."""
    with guest.open(socket.AF_INET, socket.SOCK_STREAM) as stream:
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        stream.settimeout(timeout)
        stream.bind(("", 4040))
        stream.connect((far.address(4), server.TCP))
        name = client.read_line(stream).split()[0]
        stream.sendall(ending)
        with contextlib.suppress(ConnectionResetError):
            client.read_all(stream)
    polling.remaining(lambda: guest.run("ss", "-Htn", "sport = :4040"), timeout)
    return name


@check()
def guests(run: Run) -> None:
    """A second network is left alone, and a guest's connections are carried as its pod's."""
    unenrolled = run.pods["legacy/far"]
    for name in ENROLLED:
        pod = run.cluster.add_pod(f"{name}/host", run.cluster.nodes[0])
        far = run.pods[f"{name}/far"]
        with guest_of(run, pod) as guest:
            pod.netns.nft(NAT)
            run.cluster.apply()
            run.becomes(f"{name}: to the pod itself", direct(far, pod), "encrypted")
            second = [Target(kind, address, PORTS[kind]) for kind in TRANSPORTS for address in GUEST]
            run.equal("errors on the second network", {client.call(pod.netns, to, run.timeout).error for to in second}, {""})

            meshed = [call for call in run.ways(pod, far) if call.target.protocol != "udp"]
            found = [run.problem(call, client.call(guest, call.target, run.timeout), "encrypted") for call in meshed]
            found += [run.problem(call, client.call(guest, call.target, run.timeout), "plain") for call in tcp(direct(pod, unenrolled))]
            run.equal("calls of the guest that fail", [problem for problem in found if problem], [])
            closed = {handshake(guest, to, run.timeout) for to in tcp_ports([far], server.CLOSED)}
            run.equal("a closed port, for the guest", closed, {"ConnectionRefusedError"})
            run.equal("connections from one port", [reuse_port(guest, far, run.timeout, end) for end in ENDINGS], [far.key] * len(ENDINGS))
            confined = handshake(guest, far.at("tcp", 4, server.OTHER_TCP), run.silence)
            run.equal("a port that the pod's own filter denies to it", confined, "TimeoutError")

            run.expect("to a forwarded port", tcp(direct(far, pod, FORWARDED)), "encrypted")
            run.expect("to it from outside the mesh", tcp(direct(unenrolled, pod, FORWARDED)), "plain" if name == "open" else "refused")
            run.expect("to an exempt, forwarded port", tcp(direct(unenrolled, pod, server.EXEMPT_TCP)), "plain")


@check()
def bound_to_device(run: Run) -> None:
    """A client and a server that are bound to eth0 reach each other."""
    source = run.pods["vault/client"]
    far = run.pods["vault/far"]
    for family, domain in zip(FAMILIES, (socket.AF_INET, socket.AF_INET6), strict=True):
        with source.netns.open(domain, socket.SOCK_STREAM) as ours, far.netns.open(domain, socket.SOCK_STREAM) as listener:
            for bound in (ours, listener):
                bound.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"eth0")
                bound.settimeout(run.timeout)
            listener.listen()
            ours.connect((far.address(family), listener.getsockname()[1]))
            with listener.accept()[0] as theirs:
                theirs.sendall(b"hello\n")
                run.equal(f"the greeting over IPv{family}", client.read_line(ours), "hello")


@check()
def bridged_pod(run: Run) -> None:
    """A pod whose interface is in a bridge is refused with the cause."""
    pod = run.cluster.add_pod("vault/bridged", run.cluster.nodes[0])
    pod.netns.ip("link add br0 up type bridge\nlink set eth0 master br0")
    error = pod.run_plugin()
    run.must("the pod does not start", "belongs to a bridge" in error, error)


@check()
def routed_elsewhere(run: Run) -> None:
    """A strict pod that reaches pods through a second interface is refused, and sends nothing there."""
    pod = run.cluster.add_pod("vault/detour", run.cluster.nodes[0])
    far = run.pods["open/far"]
    with guest_of(run, pod) as router:
        router.ip(f"address add {far.address(4)}/32 dev eth0")
        pod.netns.ip(f"route replace default via {GUEST[0]}")
        run.equal("before it is enrolled", handshake(pod.netns, far.at("tcp"), run.timeout), "connected")
        run.cluster.apply()
        run.equal("afterwards", handshake(pod.netns, far.at("tcp"), run.silence), "TimeoutError")
        run.eventually("the peer logs the cause", lambda: "reaches other pods from 10.88.0.1" not in pod.node.peer.log.read_text())
