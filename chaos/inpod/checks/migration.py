"""Open connections move to a node's next peer, in an upgrade and after a crash."""

import contextlib
import signal
import socket
import ssl
import time
from collections.abc import Iterator
from pathlib import Path

from inpod import client, objects, server
from inpod.check import Run, check, direct, in_parallel
from inpod.checks.datagrams import bound
from inpod.checks.endings import DATA, Fixture, Transfer, has_failed, prepared, shrink_buffers
from inpod.checks.kills import scene
from inpod.checks.outages import must_reset
from inpod.client import Target
from inpod.node import Node, Process
from inpod.pod import FAMILIES, Pod
from inpod.traffic import Traffic
from testkit import objects as kubernetes

# The ports of the second Gateway, for the first server. The second has the next.
TCP_PORT, TLS_PORT, UDP_PORT = 8100, 8200, 8300
PROTECTED = "meshgate_relays_protected"
MAX_CRASHES = 10


def routed(fixture: Fixture) -> list[Pod]:
    """Adds a Gateway with a route of each kind to an unenrolled server on each node, and returns those."""
    cluster = fixture.run.cluster
    pods = [cluster.add_pod(f"legacy/store-{node.number}", node) for node in cluster.nodes]
    listeners = []
    for index, pod in enumerate(pods):
        pod.server.close()
        cluster.add_service(pod.key, [pod])
        for protocol, port in (("TCP", TCP_PORT), ("TLS", TLS_PORT), ("UDP", UDP_PORT)):
            name = f"{protocol.lower()}-{index}"
            is_tls = protocol == "TLS"
            listeners.append({"name": name, "port": port + index, "protocol": protocol} | ({"tls": {"mode": "Passthrough"}} if is_tls else {}))
            rules = [kubernetes.forward(pod.name, objects.SERVICE_PORTS["udp" if protocol == "UDP" else "tcp"])]
            parents = [{"name": "layer4", "sectionName": name}]
            hosts = {"hostnames": ["store.test"]} if is_tls else {}
            cluster.policies.append(kubernetes.route(f"legacy/{name}", parents, rules, f"{protocol}Route", **hosts))
    cluster.policies.append(kubernetes.gateway("legacy/layer4", listeners) | {"metadata": {
        "namespace": "legacy", "name": "layer4", "creationTimestamp": "2100-01-01T00:00:00Z",
    }})
    cluster.apply()
    return pods


def client_hello() -> bytes:
    hello = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), hello, server_hostname="store.test").do_handshake()
    return hello.read()


def add_flow(fixture: Fixture, traffic: Traffic, name: str, ours: socket.socket, theirs: socket.socket) -> None:
    fixture.stack.enter_context(ours).send(b"hello")
    theirs.connect(fixture.stack.enter_context(theirs).recvfrom(100)[1])
    traffic.add(name, ours, theirs)


def add_routed(fixture: Fixture, traffic: Traffic) -> None:
    """Clients of a TCPRoute, a TLSRoute and a UDPRoute at node 1."""
    run = fixture.run
    node = run.cluster.nodes[0]
    for index, pod in enumerate(routed(fixture)):
        for port, hello in ((TCP_PORT, b"hello"), (TLS_PORT, client_hello())):
            target = Target("tcp", "127.1.2.1", port + index)
            with fixture.listen(pod, target) as listener:
                near = fixture.stack.enter_context(client.connect(node.netns, target, run.timeout))
                near.sendall(hello)
                far = fixture.stack.enter_context(listener.accept()[0])
            far.recv(len(hello), socket.MSG_WAITALL)
            traffic.add(f"{pod} at {target}", near, far)
        target = Target("udp", "127.1.2.1", UDP_PORT + index)
        add_flow(fixture, traffic, f"{pod} at {target}", client.connect(node.netns, target, run.timeout), bound(run, pod.netns, 4, server.UDP))


def add_pod_flows(fixture: Fixture, traffic: Traffic) -> None:
    run = fixture.run
    for pod in fixture.servers:
        for target, family in ((run.cluster.services[pod.key].at("udp"), 4), (pod.at("udp", 6, server.OTHER_UDP), 6)):
            theirs = bound(run, pod.netns, family, server.UDP if family == 4 else target.port)
            add_flow(fixture, traffic, f"{pod} at {target}", client.connect(fixture.client.netns, target, run.timeout), theirs)


def add_routed_and_flows(fixture: Fixture, traffic: Traffic) -> Traffic:
    add_pod_flows(fixture, traffic)
    add_routed(fixture, traffic)
    return traffic


def connections(fixture: Fixture, uploads: tuple[bool, ...] = (True, False)) -> list[Transfer]:
    """To each server's addresses, and through its TCPRoute."""
    return [
        fixture.connect(pod, target, upload) for pod in fixture.servers for upload in uploads
        for target in (*(pod.at("tcp", family) for family in FAMILIES), fixture.run.cluster.services[pod.key].at("tcp"))
    ]


def busy(fixture: Fixture) -> Traffic:
    traffic = Traffic()
    for transfer in connections(fixture, (True,)):
        traffic.add(transfer.name.removeprefix("to "), transfer.sender, transfer.reader)
    return traffic


def stalled(fixture: Fixture, size: int = len(DATA)) -> list[Transfer]:
    """Nobody reads them, so their bytes wait in every buffer on the way."""
    transfers = connections(fixture)
    in_parallel(lambda transfer: transfer.send(size), transfers)
    return transfers


def must_be_whole(run: Run, traffic: Traffic) -> None:
    problems = traffic.problems(2 * run.timeout)
    run.must("everything arrives once, and bytes in order", not problems, "\n".join(problems[:12]) or f"{len(traffic.directions)} directions")


def must_finish(fixture: Fixture, transfers: list[Transfer]) -> None:
    for transfer in transfers:
        transfer.sender.shutdown(socket.SHUT_WR)
        transfer.acknowledged = transfer.written
    fixture.must_deliver("stalled meanwhile", transfers, "FIN")


def wait_for_protection(run: Run, node: Node, count: int) -> None:
    run.cluster.wait(f"the helper of {node.name} keeps {count} connections", lambda: node.metric(PROTECTED) < count)


def crash(run: Run, *nodes: Node) -> None:
    for node in nodes:
        node.peer.kill()
    for node in nodes:
        node.peer.start()
    run.broke(f"killed and restarted the peer of {' and '.join(node.name for node in nodes)}")


def start_successor(fixture: Fixture, node: Node, *flags: str) -> Process:
    """Returns the old peer, which keeps running."""
    [old] = fixture.run.cluster.start_successors(node, flags=flags)
    fixture.stack.callback(old.kill)
    return old


def replace(fixture: Fixture, *nodes: Node) -> None:
    run = fixture.run
    old = [node.peer for node in nodes]
    for peer in old:
        fixture.stack.callback(peer.kill)
    run.cluster.hand_over(*nodes)
    run.broke(f"replaced the peer of {' and '.join(node.name for node in nodes)}")
    run.eventually("the old peers exit", lambda: [peer.log.stem for peer in old if peer.running], 10)


@check()
def handover(run: Run) -> None:
    """Replaced peers hand over their connections and flows, and exit. No byte or datagram is lost."""
    one, two = run.cluster.nodes
    with prepared(run) as fixture:
        traffic = add_routed_and_flows(fixture, busy(fixture))
        transfers = stalled(fixture)
        half_closed = stalled(fixture, 100_000)
        for transfer in half_closed:
            transfer.reader.shutdown(socket.SHUT_WR)
        with traffic.running():
            for nodes in ([one], [two], [one, two]):
                replace(fixture, *nodes)
                must_be_whole(run, traffic)
        must_finish(fixture, transfers + half_closed)


@check(short=False)
def slow_handover(run: Run) -> None:
    """Flows keep their ports if the other node's peer is frozen while they move."""
    one, two = run.cluster.nodes
    with prepared(run) as fixture:
        traffic = add_routed_and_flows(fixture, Traffic())
        old = start_successor(fixture, two)
        with one.peer.stopped():
            old.signal(signal.SIGTERM)
            time.sleep(7)
        run.broke(f"froze the peer of {one.name} for 7 s while that of {two.name} was replaced")
        run.eventually("the old peer exits", lambda: old.running, 10)
        with traffic.running():
            must_be_whole(run, traffic)


@check()
def late_replies(run: Run) -> None:
    """A flow loses no reply if both of its ends move, and the server's old peer is the last to learn of it."""
    one, two = run.cluster.nodes
    with prepared(run) as fixture:
        traffic = add_routed_and_flows(fixture, Traffic())
        of_client, of_server = start_successor(fixture, one), start_successor(fixture, two)
        of_client.signal(signal.SIGTERM)
        with contextlib.ExitStack() as frozen:
            with of_client.stopped():
                of_server.signal(signal.SIGTERM)
                time.sleep(3)
                frozen.enter_context(of_server.stopped())
            fixture.stack.enter_context(traffic.running())
            time.sleep(2.5)
        run.broke(f"froze the old peer of {two.name} from its own handover until after that of {one.name}")
        run.eventually("the old peers exit", lambda: of_client.running or of_server.running, 10)
        must_be_whole(run, traffic)


@check(short=False)
def refused_flows(run: Run) -> None:
    """A flow loses no datagram while its successor tries in vain to adopt it."""
    one, two = run.cluster.nodes
    with prepared(run) as fixture:
        traffic = add_routed_and_flows(fixture, Traffic())
        old = start_successor(fixture, one)
        with traffic.running():
            with two.peer.stopped():
                old.signal(signal.SIGTERM)
                time.sleep(2)
            run.broke(f"froze the peer of {two.name} for 2 s while that of {one.name} was replaced")
            run.eventually("the old peer exits", lambda: old.running, 10)
            must_be_whole(run, traffic)


@check(short=False)
def successor_without_resuming(run: Run) -> None:
    """A successor with --resume-seconds 0 leaves the tunnel's connections in the old peer."""
    for node in run.cluster.nodes:
        with prepared(run) as fixture:
            traffic = busy(fixture)
            old = start_successor(fixture, node, "--resume-seconds", "0")
            with traffic.running():
                old.signal(signal.SIGTERM)
                run.broke(f"replaced the peer of {node.name} by one that resumes nothing")
                time.sleep(3)
                must_be_whole(run, traffic)
            old.kill()
            replace(fixture, node)


@check()
def crash_pauses(run: Run) -> None:
    """The connections of enrolled pods outlive killed peers, with what their applications did meanwhile."""
    one, two = run.cluster.nodes
    with prepared(run) as fixture:
        traffic = busy(fixture)
        transfers = stalled(fixture)
        with traffic.running():
            for nodes in ([one], [two], [one, two]):
                wait_for_protection(run, two, (len(transfers) + len(traffic.directions) // 2) // 2)
                crash(run, *nodes)
                must_be_whole(run, traffic)
        closed, reset = stalled(fixture, 10_000), stalled(fixture, 10_000)
        # The client's kernel completes a handshake before its peer has given the connection to the helper.
        wait_for_protection(run, one, len(transfers + closed + reset) + len(traffic.directions) // 2)
        one.peer.kill()
        for transfer in closed:
            transfer.send(30_000)
            transfer.sender.shutdown(socket.SHUT_WR)
        for transfer in reset:
            transfer.reset()
        one.peer.start()
        fixture.must_deliver("closed while the peer was down", closed, "FIN")
        fixture.must_deliver("reset while it was down", reset, "reset")
        must_finish(fixture, transfers)


@contextlib.contextmanager
def peers_with(run: Run, *flags: str) -> Iterator[None]:
    def restart(node: Node, peer: Process) -> None:
        node.peer.kill()
        node.peer = peer
        peer.start()

    with contextlib.ExitStack() as stack:
        for node in run.cluster.nodes:
            stack.callback(restart, node, node.peer)
            restart(node, Process(node.netns, node.peer.log, [*node.peer.command, *flags]))
        yield


@check(short=False)
def crash_resets(run: Run) -> None:
    """If no peer returns in time, or connections are not protected, both ends get a reset."""
    for flags in (("--resume-seconds", "3"), ("--no-crash-protection",)):
        with peers_with(run, *flags), prepared(run) as fixture:
            transfers = fixture.transfers(0)
            time.sleep(0.3)
            fixture.client.node.peer.kill()
            run.broke(f"killed a peer that has {' '.join(flags)}")
            for transfer in transfers:
                transfer.reader.settimeout(25 + run.timeout)
            fixture.must_deliver("on both nodes", transfers, "reset")
        run.cluster.restore()


@check(short=False)
def crash_loop(run: Run) -> None:
    """A connection outlives ten crashes in a row, but is not resumed for ever."""
    node = run.cluster.nodes[0]
    with prepared(run) as fixture:
        traffic = busy(fixture)
        count = len(traffic.directions) // 2
        with traffic.running():
            wait_for_protection(run, node, count)
            for _ in range(MAX_CRASHES):
                crash(run, node)
                wait_for_protection(run, node, count)
            must_be_whole(run, traffic)
        crash(run, node)
        must_reset(run, "both ends", [direction.sender for direction in traffic.directions], 30)
        run.equal("the connections that are counted as lost", node.metric("meshgate_relays_lost_total", 'reason="crash_loop"'), count)


@check(short=False)
def denied_while_down(run: Run) -> None:
    """A peer applies the policies that came while it was down to the connections that it recovers."""
    with prepared(run) as fixture:
        transfers = stalled(fixture, 1000)
        peers = [node.peer for node in run.cluster.nodes]
        for peer in peers:
            peer.kill()
        run.cluster.policies = [objects.network_policy("vault/jobs", {"podSelector": {}, "policyTypes": ["Ingress", "Egress"]})]
        run.cluster.publish()
        run.broke("killed both peers, and denied all traffic")
        ends = [end for transfer in transfers for end in (transfer.sender, transfer.reader)]
        run.equal("ends that are reset early", sum(map(has_failed, ends)), 0)
        for peer in peers:
            peer.start()
        must_reset(run, "both ends", ends, 20)


@check(short=False)
def denied_after_handover(run: Run) -> None:
    """A restriction on a route, and a policy, end the connections that a peer has adopted."""
    with prepared(run) as fixture:
        traffic = Traffic()
        add_routed(fixture, traffic)
        transfers = stalled(fixture, 1000)
        replace(fixture, *run.cluster.nodes)
        with traffic.running():
            must_be_whole(run, traffic)
        targets = [{"kind": f"{protocol}Route", "name": f"{protocol.lower()}-{index}"} for protocol in ("TCP", "TLS") for index in (0, 1)]
        spec = {"targetRefs": targets, "addresses": {"allow": ["192.0.2.0/24"]}}
        run.cluster.policies.append(kubernetes.make(kubernetes.MESHGATE_API, "RoutePolicy", "legacy/closed", spec=spec))
        run.cluster.publish()
        must_reset(run, "the routes' connections", [it.sender for it in traffic.directions if it.sender.type == socket.SOCK_STREAM], 10)
        ends = [end for transfer in transfers for end in (transfer.sender, transfer.reader)]
        run.equal("the pods' connections that are reset too", sum(map(has_failed, ends)), 0)
        run.cluster.policies = [objects.network_policy("vault/jobs", {"podSelector": {}, "policyTypes": ["Ingress"]})]
        run.cluster.publish()
        must_reset(run, "with a policy, the pods' connections", ends, 10)


@check(short=False)
def crash_in_recovery(run: Run) -> None:
    """Connections outlive peers that are killed while they start, and a peer that is killed beside its successor."""
    with prepared(run) as fixture:
        traffic = busy(fixture)
        with traffic.running():
            for node in run.cluster.nodes:
                wait_for_protection(run, node, len(traffic.directions) // 4)
                # Without the helper's report of its pods, a peer adopts nothing.
                with hidden(Path(node.socket)):
                    for _ in range(3):
                        crash(run, node)
                        time.sleep(0.5)
                must_be_whole(run, traffic)
                [old] = run.cluster.start_successors(node)
                old.kill()
                run.broke(f"started a successor on {node.name}, and killed the old peer")
                must_be_whole(run, traffic)


@contextlib.contextmanager
def hidden(path: Path) -> Iterator[None]:
    elsewhere = path.rename(path.with_suffix(".hidden"))
    try:
        yield
    finally:
        elsewhere.rename(path)


@check(short=False)
def removed_while_down(run: Run) -> None:
    """The helper lets go of a pod that is removed while no peer runs."""
    with prepared(run) as fixture:
        pod = fixture.client
        transfers = stalled(fixture, 1000)
        pod.node.peer.kill()
        for transfer in transfers:
            (transfer.sender if transfer.name.startswith("to ") else transfer.reader).close()
        run.cluster.delete_pod(pod)
        run.broke("killed the peer, and removed the client")
        run.eventually("its namespace is freed", lambda: pod.veth in pod.node.netns.interfaces())


@check(short=False)
def urgent_after_crash(run: Run) -> None:
    """An urgent byte that waits in a killed peer keeps its place."""
    with prepared(run) as fixture:
        pod = fixture.servers[1]
        shrink_buffers(pod)
        transfer = fixture.connect(pod, pod.at("tcp"), upload=True)
        transfer.send(150_000)
        transfer.sender.send(b"!", socket.MSG_OOB)
        transfer.sender.sendall(b"after")
        time.sleep(0.3)
        crash(run, *run.cluster.nodes)
        transfer.reader.settimeout(4 * run.timeout)
        received = b""
        while len(received) < transfer.written:
            received += transfer.reader.recv(1 << 20)
        run.equal("the ordinary bytes are whole", received == DATA[:transfer.written], True)
        run.equal("the bytes after the urgent one", transfer.reader.recv(5, socket.MSG_WAITALL), b"after")


@check(short=False)
def many_urgent_bytes(run: Run) -> None:
    """A connection that had more urgent bytes on their way than the journal takes outlives a later crash."""
    one, two = run.cluster.nodes
    with prepared(run) as fixture:
        pod = fixture.servers[1]
        transfer = fixture.connect(pod, pod.at("tcp"), upload=True)
        transfer.sender.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        transfer.reader.setsockopt(socket.SOL_SOCKET, socket.SO_OOBINLINE, 1)
        transfer.reader.settimeout(4 * run.timeout)
        wait_for_protection(run, one, 1)
        with two.peer.stopped():
            for _ in range(6):
                transfer.sender.send(b"!", socket.MSG_OOB)
                time.sleep(0.05)
            run.eventually("it loses its protection", lambda: one.metric(PROTECTED))
        run.equal("the urgent bytes", b"".join(transfer.reader.recv(1) for _ in range(6)), b"!" * 6)
        run.eventually("it is protected again", lambda: not one.metric(PROTECTED))
        crash(run, one)
        transfer.sender.sendall(b"after")
        run.equal("the bytes after the crash", transfer.reader.recv(5, socket.MSG_WAITALL), b"after")


@check()
def helper_rollout(run: Run) -> None:
    """A new helper stands by until the old one exits. No call fails, and connections are protected again."""
    with scene(run, run.timeout) as made, run.held(made.lasting_calls()) as held:
        for node in run.cluster.nodes:
            old = run.cluster.replace_helper(node)
            run.expect(f"while the helper of {node.name} is replaced", made.all_calls(), "encrypted")
            old.wait()
            held.must_work()
        lasting = sum(call.target.protocol == "tcp" for call in held.conversations)
        for node in run.cluster.nodes:
            wait_for_protection(run, node, lasting)
        run.expect("afterwards", direct(made.strict[0], made.strict[1]), "encrypted")
