"""The last datagrams of a pod or endpoint that is removed while a peer is stalled."""

import contextlib
import itertools
import select
import socket
import time
from concurrent.futures import ThreadPoolExecutor

from inpod import client, server
from inpod.check import Run, check, direct, in_parallel, machine
from inpod.checks.datagrams import bound, echo, must_arrive, new_job, pair, read, send_burst, udp
from inpod.checks.handshakes import pod_without_queue
from inpod.objects import network_policy
from inpod.pod import CAPTURE_PORT, FAMILIES, Pod
from inpod.threads import stopped_threads

# What the CNI plugin sends to a pod's listener.
FLUSH_QUERY = b"meshgate: flushed?"
ETH_P_ALL = 3


def tear_down(run: Run, pod: Pod) -> str:
    """Takes containerd's steps at the end of a pod. Returns the plugin's error."""
    pod.netns.ip("link set lo down")
    error = pod.run_plugin("DEL")
    pod.netns.ip("link delete eth0")
    run.cluster.delete_pod(pod)
    run.cluster.publish()
    return error


def has_echo(capture: socket.socket) -> bool:
    """Whether the packets that wait in a packet socket include the peer's echo of the plugin's query."""
    while select.select([capture], [], [], 0)[0]:
        datagram = capture.recv(65536)[-len(FLUSH_QUERY) - 8 :]
        if datagram[8:] == FLUSH_QUERY and int.from_bytes(datagram[:2], "big") == CAPTURE_PORT:
            return True
    return False


@check()
def udp_stalled_removal(run: Run) -> None:
    """A removed pod's last datagrams arrive although its peer was stalled, unless a policy denies them."""
    cluster, far = run.cluster, run.pods["vault/far"]
    source = new_job(run)
    with contextlib.ExitStack() as stack:
        opened, new, denied = (stack.enter_context(pair(run, source.netns, far, 4)) for _ in range(3))
        echo(*opened)
        ports = [{"protocol": "UDP", "port": theirs.getsockname()[1]} for _, theirs in (opened, new)]
        rule = {"from": [{"podSelector": {"matchLabels": source.labels}}], "ports": ports}
        with source.node.peer.stopped():
            sent = [send_burst(ours, 10) for ours, _ in (opened, new, denied)]
            cluster.delete_pod(source)
            cluster.policies = [network_policy("vault/test", {"podSelector": {"matchLabels": far.labels}, "ingress": [rule]})]
            cluster.publish()
            time.sleep(1.5)
        run.broke("stalled the client's peer for 1.5 s while its pod was removed, and allowed that pod only two ports")
        must_arrive(run, "the burst of an open flow", sent[0], opened[1])
        must_arrive(run, "the burst of a new flow", sent[1], new[1])
        denied[1].settimeout(0.5)
        run.equal("datagrams at the third port", read(denied[1], 1), [])


@check()
def udp_last_replies(run: Run) -> None:
    """A removed server's last replies arrive, although its client writes again before the stalled peer has passed them on."""
    cluster, source = run.cluster, run.pods["vault/client"]
    for node in (0, 1):
        pod = new_job(run, node=node)
        with contextlib.ExitStack() as stack:
            pairs = [stack.enter_context(pair(run, source.netns, pod, 4)) for _ in range(8)]
            for ours, theirs in pairs:
                theirs.connect((source.address(4), echo(ours, theirs)))
            with stopped_threads(source.node.peer, r"edge-\d+"):
                for ours, _ in pairs:
                    ours.send(b"again")
                sent = [send_burst(theirs, 5) for _, theirs in pairs]
                cluster.delete_pod(pod)
                cluster.publish()
                time.sleep(0.5)
            run.broke(f"stalled the client's workers while the server on {pod.node.name} was removed")
            received = in_parallel(lambda ends: read(ends[0], 5), pairs)
            run.must("the replies arrive whole and in order", received == sent, f"{sum(map(len, received))} of 40")
        cluster.apply()


@check()
def udp_stalled_teardown(run: Run) -> None:
    """The CNI plugin keeps a pod's interface until its stalled peer has sent on its first datagrams, wherever they go."""
    source = new_job(run)
    with contextlib.ExitStack() as stack:
        places = [*itertools.product(("legacy/far", "vault/near", "vault/far"), FAMILIES)]
        pairs = [stack.enter_context(pair(run, source.netns, run.pods[key], family)) for key, family in places]
        with ThreadPoolExecutor() as runtime, source.node.peer.stopped():
            sent = [send_burst(ours, 10) for ours, _ in pairs]
            teardown = runtime.submit(tear_down, run, source)
            time.sleep(1.5)
        run.broke("stalled the client's peer for 1.5 s while the runtime tore its pod down")
        run.equal("the plugin's error", teardown.result(), "")
        for (key, family), burst, (_, theirs) in zip(places, sent, pairs, strict=True):
            must_arrive(run, f"the burst to {key} over IPv{family}", burst, theirs)


@check()
def udp_teardown_without_leader(run: Run) -> None:
    """A pod's last datagrams reach a machine although its peer first waits to hear whether that is a pod."""
    cluster = run.cluster
    source = new_job(run, "open/job")
    with machine(run, 231) as host, pair(run, source.netns, host, 4) as (ours, theirs), cluster.reconciler.stopped():
        sent = send_burst(ours, 10)
        run.equal("the plugin's error", source.run_plugin("DEL"), "")
        source.netns.ip("link delete eth0")
        must_arrive(run, "the burst", sent, theirs)


@check()
def udp_stall_after_read(run: Run) -> None:
    """The CNI plugin also waits for datagrams that a stalled peer has read, and no longer than until they are sent."""
    source = new_job(run, "open/job")
    with (
        machine(run, 232) as host,
        pair(run, source.netns, host, 4) as (ours, theirs),
        source.netns.open(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETH_P_ALL)) as capture,
        ThreadPoolExecutor() as runtime,
    ):
        with run.cluster.reconciler.stopped():
            # Without a leader the peer holds them for a moment.
            sent = send_burst(ours, 10)
            time.sleep(0.1)
            with source.node.peer.stopped():
                teardown = runtime.submit(tear_down, run, source)
                time.sleep(2)
            resumed = time.monotonic()
        run.broke("stalled the client's peer for 2 s after it had read the datagrams, while the runtime tore its pod down")
        run.equal("the plugin's error", teardown.result(), "")
        took = time.monotonic() - resumed
        must_arrive(run, "the burst", sent, theirs)
        run.equal("the peer has echoed the plugin's query", has_echo(capture), True)
        run.must("the plugin does not wait for its timeout", took < 3.5 * run.cluster.slack, f"{took:.1f} s")


@check()
def udp_replies_of_old_endpoint(run: Run) -> None:
    """An endpoint's replies that wait for its stalled peer arrive, although the flow has moved to another endpoint."""
    cluster, source, old, new = run.cluster, run.pods["vault/client"], new_job(run, node=1), run.pods["vault/near"]
    old.server.close()
    service = cluster.add_service("vault/moving", [old])
    cluster.apply()
    with client.connect(source.netns, service.at("udp", 4), run.timeout) as ours, bound(run, old.netns, 4, server.UDP) as theirs:
        theirs.connect((source.address(4), echo(ours, theirs)))

        def is_unanswered() -> bool:
            ours.send(b"x")
            return not select.select([ours], [], [], 0.2)[0]

        with old.node.peer.stopped():
            sent = send_burst(theirs, 5)
            service.pods = [new]
            cluster.publish()
            run.eventually("the new endpoint responds", is_unanswered, 2)
            time.sleep(0.3)
            while select.select([ours], [], [], 0)[0]:
                ours.recv(100)
        run.broke("stalled the old endpoint's peer while the flow moved")
        must_arrive(run, "the old endpoint's burst", sent, ours)


@check()
def udp_reused_address(run: Run) -> None:
    """A removed pod's last datagrams keep its own identity, whether another pod gets its address or its name."""
    cluster, far = run.cluster, run.pods["vault/far"]
    allowed, denied = new_job(run, "vault/db-0"), new_job(run)
    with pair(run, allowed.netns, far, 4) as of_allowed, pair(run, denied.netns, far, 4) as of_denied:
        rule = {"from": [{"podSelector": {"matchLabels": allowed.labels}}]}
        cluster.policies = [network_policy("vault/test", {"podSelector": {"matchLabels": far.labels}, "ingress": [rule]})]
        cluster.apply()
        with cluster.nodes[0].peer.stopped():
            sent = send_burst(of_allowed[0], 10)
            send_burst(of_denied[0], 10)
            for pod in (allowed, denied):
                cluster.delete_pod(pod)
            cluster.add_pod("vault/db-0", cluster.nodes[0], denied.addresses)
            cluster.publish()
            time.sleep(1.5)
        run.broke("stalled the peer while both pods were removed, and the allowed one came back at the other's address")
        must_arrive(run, "the allowed pod's burst", sent, of_allowed[1])
        of_denied[1].settimeout(1)
        run.equal("datagrams of the other pod", read(of_denied[1], 1), [])


@check()
def udp_half_reused_address(run: Run) -> None:
    """A removed pod keeps its identity at one address, if another pod has taken only the other."""
    cluster, source = run.cluster, new_job(run)
    with pair(run, source.netns, run.pods["vault/far"], 6) as (ours, theirs):
        with source.node.peer.stopped():
            sent = send_burst(ours, 10)
            cluster.delete_pod(source)
            cluster.add_pod("vault/successor", source.node, (source.address(4), "fd00:244:1::ffe"))
            cluster.publish()
            time.sleep(1.5)
        run.broke("stalled the peer while the pod was removed, and another got its IPv4 address")
        must_arrive(run, "the burst over IPv6", sent, theirs)


@check()
def udp_removal_without_queue(run: Run) -> None:
    """A removed pod's last datagrams also reach a server whose flows have sockets."""
    with pod_without_queue(run) as pod, contextlib.ExitStack() as stack:
        sources = [new_job(run, f"vault/job-{node}", node) for node in (1, 0)]
        for source in sources:
            run.becomes("the server", udp(direct(source, pod)), "encrypted")
            opened, new = (stack.enter_context(pair(run, source.netns, pod, 4)) for _ in range(2))
            echo(*opened)
            with source.node.peer.stopped():
                sent = [send_burst(ours, 100) for ours, _ in (opened, new)]
                run.cluster.delete_pod(source)
                run.cluster.publish()
                time.sleep(1.5)
            run.broke(f"stalled the peer of {source} while that pod was removed")
            must_arrive(run, "the burst of an open flow", sent[0], opened[1])
            must_arrive(run, "the burst of a new flow", sent[1], new[1])
