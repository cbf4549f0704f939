"""What a UDP application could notice of the mesh: ports, order, errors, and the path that a lasting flow takes."""

import contextlib
import itertools
import socket
import sys
import time
from collections.abc import Iterator

from inpod import client, server
from inpod.check import Call, Held, Run, check, direct
from inpod.checks.handshakes import ENROLLED
from inpod.checks.interfaces import FORWARDED, NAT, guest_of
from inpod.checks.shares import few_files, replicas
from inpod.netns import Netns
from inpod.objects import LABEL
from inpod.pod import FAMILIES, Pod
from inpod.wire import SO_RCVBUFFORCE, new_marker

PORTS = itertools.count(21000)
IP_RECVTTL = 12
# By family: the level, the options that set the TTL and TOS, and those that report them.
IP_OPTIONS = {
    4: (socket.IPPROTO_IP, (socket.IP_TTL, socket.IP_TOS), (IP_RECVTTL, socket.IP_RECVTOS)),
    6: (socket.IPPROTO_IPV6, (socket.IPV6_UNICAST_HOPS, socket.IPV6_TCLASS), (socket.IPV6_RECVHOPLIMIT, socket.IPV6_RECVTCLASS)),
}


def bound(run: Run, netns: Netns, family: int, port: int = 0) -> socket.socket:
    made = netns.open(socket.AF_INET if family == 4 else socket.AF_INET6, socket.SOCK_DGRAM)
    made.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 16 << 20)
    made.settimeout(run.timeout)
    made.bind(("", port or next(PORTS)))
    return made


@contextlib.contextmanager
def pair(run: Run, source: Netns, pod: Pod, family: int, port: int = 0) -> Iterator[tuple[socket.socket, socket.socket]]:
    """A connected client and its server. With `port`, both have that one."""
    with bound(run, source, family, port) as ours, bound(run, pod.netns, family, port) as theirs:
        ours.connect((pod.address(family), theirs.getsockname()[1]))
        yield ours, theirs


def read(reader: socket.socket, count: int) -> list[bytes]:
    received = []
    with contextlib.suppress(TimeoutError):
        for _ in range(count):
            received.append(reader.recv(65536))
    return received


def send_burst(sender: socket.socket, count: int, size: int = 100) -> list[bytes]:
    sent = [b"%*d" % (size, number) for number in range(count)]
    for datagram in sent:
        sender.send(datagram)
    return sent


def must_arrive(run: Run, what: str, sent: list[bytes], reader: socket.socket) -> None:
    received = read(reader, len(sent))
    run.must(f"{what} arrives whole and in order", received == sent, f"{len(received)} of {len(sent)}")


def echo(ours: socket.socket, theirs: socket.socket, text: str = "x") -> int:
    """Returns the client's port, as the server saw it."""
    ours.send(text.encode())
    datagram, sender = theirs.recvfrom(65536)
    theirs.sendto(datagram, sender)
    ours.recv(65536)
    return int(sender[1])


def error_from(run: Run, source: Netns, target: client.Target) -> str:
    with client.connect(source, target, run.timeout) as ours:
        ours.send(b"x")
        try:
            return repr(ours.recv(100))
        except OSError as error:
            return type(error).__name__


def udp(calls: list[Call]) -> list[Call]:
    return [call for call in calls if call.target.protocol == "udp"]


def new_job(run: Run, key: str = "vault/job", node: int = 0) -> Pod:
    """A pod that can be removed. It is enrolled when this returns."""
    pod = run.cluster.add_pod(key, run.cluster.nodes[node])
    run.cluster.apply()
    run.becomes("the new pod", direct(pod, run.pods["vault/far"]), "encrypted")
    return pod


@check()
def udp_bursts(run: Run) -> None:
    """A new socket's burst arrives in order, also if its pod is removed at once."""
    cluster = run.cluster
    source = new_job(run)
    far = run.pods["vault/far"]
    for key, family in itertools.product(("vault/near", "vault/far"), FAMILIES):
        with pair(run, source.netns, run.pods[key], family) as (ours, theirs):
            must_arrive(run, f"a burst to {key} over IPv{family}", send_burst(ours, 300), theirs)
    for family in FAMILIES:
        # When the kernel takes the flow over, a datagram can overtake those that still wait for the peer.
        with pair(run, source.netns, run.pods["legacy/far"], family) as (ours, theirs):
            sent = send_burst(ours, 300)
            received = read(theirs, len(sent))
            run.must(f"a burst out of the mesh over IPv{family} arrives whole", sorted(received) == sent, len(received))
    with pair(run, source.netns, far, 4) as (ours, theirs):
        theirs.connect((source.address(4), echo(ours, theirs)))
        requests, replies = (send_burst(end, 20, 60_000) for end in (ours, theirs))
        must_arrive(run, "a burst of large requests", requests, theirs)
        must_arrive(run, "a simultaneous one of replies", replies, ours)
    with pair(run, source.netns, far, 4) as (ours, theirs):
        sent = send_burst(ours, 1000)
        ours.close()
        theirs.recv(1, socket.MSG_PEEK)
        cluster.delete_pod(source)
        cluster.publish()
        must_arrive(run, "the last burst of a removed pod", sent, theirs)


@check()
def udp_ports(run: Run) -> None:
    """A flow keeps its source port and takes no port in either pod, and a closed port refuses."""
    empty = run.cluster.add_service("vault/empty", [])
    run.cluster.apply()
    for name, place, family in itertools.product(ENROLLED, ("near", "far"), FAMILIES):
        source = run.pods[f"{name}/client"]
        pod = run.pods[f"{name}/{place}"]
        with pair(run, source.netns, pod, family, port := next(PORTS)) as (ours, theirs):
            run.equal(f"{pod}, IPv{family}: the source port if both ends have it", echo(ours, theirs), port)
        with pair(run, source.netns, pod, family) as (ours, theirs):
            for end in (ours, theirs):
                end.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"eth0")
            port = echo(ours, theirs)
            with bound(run, pod.netns, family, port), bound(run, source.netns, family, theirs.getsockname()[1]):
                echo(ours, theirs, marker := new_marker())
            run.equal("plain text from eth0, once each pod listens on the other's port", [*run.wire.interfaces_with(marker)], [])
        errors = {error_from(run, source.netns, to) for to in (pod.at("udp", family, server.CLOSED), empty.at("udp", family))}
        run.equal("a closed port and a Service without endpoints", errors, {"ConnectionRefusedError"})


def send_with_fields(sender: socket.socket, reader: socket.socket, family: int, size: int) -> list[int]:
    """Sends a datagram with a TTL and TOS of 40. Returns the length, TTL and TOS with which it arrives, and its source port."""
    level, setting, reporting = IP_OPTIONS[family]
    for sets, reports in zip(setting, reporting, strict=True):
        sender.setsockopt(level, sets, 40)
        reader.setsockopt(level, reports, 1)
    sender.send(bytes(size))
    datagram, control, _, source = reader.recvmsg(65536, 256)
    return [len(datagram), *(int.from_bytes(data, sys.byteorder) for *_, data in control), source[1]]


def first_datagram(run: Run, source: Pod, pod: Pod, family: int) -> list[int]:
    """The length, TTL and TOS with which a large one arrives, and whether it has kept its port."""
    with pair(run, source.netns, pod, family) as (ours, theirs):
        *fields, port = send_with_fields(ours, theirs, family, 9000)
        return [*fields, port == ours.getsockname()[1]]


def closed_client_error(ours: socket.socket, theirs: socket.socket) -> str:
    ours.close()
    theirs.send(b"x")
    try:
        return repr(theirs.recv(100))
    except OSError as error:
        return type(error).__name__


@check()
def udp_ip_fields(run: Run) -> None:
    """TTL and TOS are carried both ways, and a server learns that its client's port is closed."""
    source = run.pods["vault/client"]
    for (key, ttl), family in itertools.product((("vault/near", 40), ("vault/far", 39)), FAMILIES):
        with pair(run, source.netns, run.pods[key], family) as (ours, theirs):
            theirs.connect((source.address(family), ours.getsockname()[1]))
            for size in (100, 9000):
                arrived = [send_with_fields(*ends, family, size)[:-1] for ends in ((ours, theirs), (theirs, ours))]
                run.equal(f"{key}, IPv{family}: length, TTL and TOS of a request and its reply", arrived, [[size, ttl, 40]] * 2)
            run.equal("a reply to a closed port", closed_client_error(ours, theirs), "ConnectionRefusedError")


@check()
def udp_outside(run: Run) -> None:
    """A flow to an unenrolled pod is unchanged and needs no peer, until that pod is enrolled."""
    cluster = run.cluster
    far = run.pods["shop/far"]
    sources = [run.pods[f"{name}/client"] for name in ENROLLED]
    for source, family in itertools.product(sources, FAMILIES):
        expected = first_datagram(run, run.pods["legacy/client"], far, family)
        run.equal(f"the first datagram of {source} over IPv{family}", first_datagram(run, source, far, family), expected)
    with contextlib.ExitStack() as stack:
        flows = {call: stack.enter_context(run.open(source, call.target)) for source in sources for call in udp(run.ways(source, far))}
        held = Held(run, flows)
        run.equal("flows that are not plain", held.problems("plain", run.timeout), [])
        time.sleep(run.silence * cluster.slack)
        cluster.nodes[0].peer.kill()
        cluster.nodes[0].helper.kill()
        run.broke("killed the peer and the helper")
        run.equal("flows that fail", held.problems("plain", run.timeout), [])
        cluster.restore()
        run.becomes("after their restart", direct(run.pods["vault/client"], run.pods["vault/far"]), "encrypted", 30)
        # The new peer learns of a flow from its next sample.
        time.sleep(1)
        run.equal("flows that fail", held.problems("plain", run.timeout), [])
        far.labels[LABEL] = "permissive"
        cluster.apply()
        run.becomes("new flows, once the server is enrolled", udp(direct(sources[0], far)), "encrypted")
        run.equal("older flows whose next datagram is not encrypted", held.failing(), [])


@check()
def udp_opted_out(run: Run) -> None:
    """A flow to a Service that selects only unenrolled pods of an enrolled namespace needs no peer."""
    cluster, source = run.cluster, run.pods["vault/client"]
    collector = cluster.add_pod("vault/collector", cluster.nodes[1])
    collector.labels[LABEL] = "off"
    service = cluster.add_service("vault/collector", [collector], selector={"app": "collector"})
    cluster.apply()
    with contextlib.ExitStack() as stack:
        calls = [Call(source, service.at("udp", family), collector) for family in FAMILIES]
        held = Held(run, {call: stack.enter_context(run.open(source, call.target)) for call in calls})
        run.equal("flows that are not plain", held.problems("plain", run.timeout), [])
        time.sleep(run.silence * cluster.slack)
        source.node.peer.kill()
        run.broke("killed the peer")
        run.equal("flows that fail", held.problems("plain", run.timeout), [])


@check()
def udp_endpoints(run: Run) -> None:
    """A flow follows its Service from endpoint to endpoint."""
    source = run.pods["vault/client"]
    service = run.cluster.add_service("vault/moving", [])
    with run.open(source, service.at("udp", 4)) as ipv4, run.open(source, service.at("udp", 6)) as ipv6:
        for key in ("vault/far", "vault/near", "legacy/far", "open/far"):
            service.pods = [run.pods[key]]
            run.cluster.apply()
            run.equal("the pod that responds", {flow.call().server for flow in (ipv4, ipv6)}, {key})


@check()
def udp_guests(run: Run) -> None:
    """A guest's flows are carried as its pod's, and a forged source is not."""
    for name in ENROLLED:
        pod = run.cluster.add_pod(f"{name}/udp-host", run.cluster.nodes[0])
        far = run.pods[f"{name}/far"]
        with guest_of(run, pod) as guest:
            pod.netns.nft(NAT.replace("tcp dport", "udp dport").replace(str(server.EXEMPT_TCP), str(server.EXEMPT_UDP)))
            run.cluster.apply()
            run.becomes(f"{name}: to the pod itself", direct(far, pod), "encrypted")
            run.expect("to a forwarded port", udp(direct(far, pod, udp=FORWARDED)), "encrypted")
            for to in (far, run.pods["legacy/far"]):
                with contextlib.ExitStack() as stack:
                    calls = udp(run.ways(pod, to))
                    held = Held(run, {call: stack.enter_context(client.Conversation(guest, call.target, run.timeout)) for call in calls})
                    for which in ("first", "later"):
                        problems = held.problems("encrypted" if to is far else "plain", run.timeout)
                        run.equal(f"{which} datagrams of the guest to {to} that fail", problems, [])
                        time.sleep(0.05)
            errors = {error_from(run, guest, far.at("udp", family, server.CLOSED)) for family in FAMILIES}
            run.equal("a closed port, for the guest", errors, {"ConnectionRefusedError"})
            with pair(run, guest, far, 4) as (ours, theirs), pod.netns.open(socket.AF_INET, socket.SOCK_DGRAM) as forger:
                forger.setsockopt(socket.IPPROTO_IP, socket.IP_TRANSPARENT, 1)
                forger.bind((run.pods["vault/near"].address(4), 0))
                forger.sendto(b"forged", ours.getpeername())
                must_arrive(run, "without a forged datagram before it, the guest's burst", send_burst(ours, 200), theirs)


@check(short=False)
def udp_fallback(run: Run) -> None:
    """Permissive flows fall back with their ports while a peer is dead, and return to the tunnel with it."""
    near = run.pods["open/client"]
    far = run.pods["open/far"]
    with contextlib.ExitStack() as stack:
        held = stack.enter_context(run.held(udp(run.ways(near, far) + run.ways(far, run.pods["open/near"]))))
        plain = stack.enter_context(run.open(run.pods["legacy/far"], near.at("udp")))
        ours, theirs = stack.enter_context(pair(run, far.netns, near, 4, next(PORTS)))
        theirs.connect((far.address(4), echo(ours, theirs)))
        near.node.peer.kill()
        run.broke("killed the peer of node 1")
        run.eventually("the flows are plain", lambda: held.problems("plain", run.silence), 30)
        must_arrive(run, "what a server sends unasked", send_burst(theirs, 1), ours)
        near.node.peer.start()

        def unencrypted() -> list[str]:
            # What waited in the listeners is answered late.
            for conversation in held.conversations.values():
                conversation.socket.settimeout(0.01)
                read(conversation.socket, 1000)
            return held.problems("encrypted", run.silence)

        run.eventually("the flows are encrypted again", unencrypted, 30)

        def gossip() -> object:
            echo(ours, theirs, marker := new_marker())
            return run.wire.interfaces_with(marker) or plain.call().error

        run.eventually("so is one between equal ports, and a plain client gets its replies", gossip, 10)


@check(short=False)
def udp_share(run: Run) -> None:
    """One workload cannot take all flows of its node."""
    node = run.cluster.nodes[0]
    far = run.pods["vault/far"]
    flows = int(node.metric("meshgate_limit", 'resource="udp_flows"') / 3)
    errors = (client.call(run.pods["vault/near"].netns, far.at("udp"), run.timeout).error for _ in range(flows))
    run.equal("the first error of more short flows than a pod may have", next(filter(None, errors), "none"), "none")
    with replicas(run) as pods, few_files(run, node), contextlib.ExitStack() as stack:
        limit = node.metric("meshgate_limit", 'resource="udp_flows"')
        for pod in pods * int(limit):
            stack.enter_context(run.open(pod, far.at("udp"))).call()
        active = node.metric("meshgate_streams_active", 'protocol="udp"')
        run.must(f"it gets most of {limit:g} flows, but not all", limit / 2 < active < limit, active)
        run.expect("another workload", direct(run.pods["vault/client"], far), "encrypted")


@check(short=False)
def udp_handover(run: Run) -> None:
    """A flow keeps its port and loses nothing when both peers are replaced."""
    source = run.pods["vault/client"]
    with contextlib.ExitStack() as stack:
        ends = itertools.product((run.pods["vault/near"], run.pods["vault/far"]), FAMILIES)
        pairs = [stack.enter_context(pair(run, source.netns, pod, family, next(PORTS))) for pod, family in ends]
        held = stack.enter_context(run.held(udp(run.ways(source, run.pods["vault/far"]))))
        ports = [echo(*both) for both in pairs]
        for node in run.cluster.nodes:
            stack.callback(node.peer.kill)
            run.cluster.hand_over(node)
            run.broke(f"replaced the peer of {node.name}")
            run.equal("the source ports", [echo(*both) for both in pairs], ports)
            held.must_work()


@check()
def udp_port_of_predecessor(run: Run) -> None:
    """A new socket gets its replies, although a replaced peer still has a flow from its port."""
    source, pod = run.pods["vault/client"], run.pods["vault/far"]
    service = run.cluster.services[pod.key]
    with contextlib.ExitStack() as stack:
        earlier = [stack.enter_context(run.open(source, service.at("udp", family))) for family in FAMILIES]
        ports = [conversation.socket.getsockname()[1] for conversation in earlier]
        run.equal("errors of the first flows", [conversation.call().error for conversation in earlier], ["", ""])
        stack.callback(pod.node.peer.kill)
        run.cluster.hand_over(pod.node)
        run.broke("replaced the server's peer")
        for conversation, family, port in zip(earlier, FAMILIES, ports, strict=True):
            conversation.call()
            conversation.socket.close()
            with bound(run, source.netns, family, port) as ours:
                ours.connect((pod.address(family), pod.at("udp").port))
                ours.send(b"x\n")
                run.equal(f"replies from the pod's address over IPv{family}", len(read(ours, 1)), 1)


@check()
def largest_datagrams(run: Run) -> None:
    """The largest datagram of each family arrives, and so does its echo."""
    source, pod = run.pods["vault/client"], run.pods["vault/far"]
    for family, domain, size in ((4, socket.AF_INET, 65_507), (6, socket.AF_INET6, 65_527)):
        with source.netns.open(domain, socket.SOCK_DGRAM) as ours, pod.netns.open(domain, socket.SOCK_DGRAM) as theirs:
            theirs.bind(("", 0))
            for end in (ours, theirs):
                end.settimeout(run.timeout)
            ours.sendto(bytes(size), (pod.address(family), theirs.getsockname()[1]))
            theirs.sendto(*theirs.recvfrom(size))
            run.equal(f"bytes echoed over IPv{family}", len(ours.recv(size)), size)
