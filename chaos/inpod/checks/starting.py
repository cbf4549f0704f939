"""Pods that run before the kubelet has published their addresses."""

import contextlib
import signal
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from inpod import objects, server
from inpod.check import TRANSPORTS, Call, Run, check, direct, machine
from inpod.client import Protocol
from inpod.pod import FAMILIES, Pod
from testkit.peers import SYNC_PORT

# A gateway's list of outside addresses counts only if it is this much younger than the new pod's peer, and than any check without a leader.
LIST_COUNTS_AFTER_SECONDS = 16


@contextlib.contextmanager
def scheduled(run: Run, key: str, node: int, addresses: tuple[str, str] | None = None, on: int | None = None) -> Iterator[Pod]:
    """A pod with a network on `node`, whose object has no address and names the node `on`. The plugin has not run."""
    cluster = run.cluster
    pod = cluster.add_pod(key, cluster.nodes[node], addresses)
    del cluster.pods[key]
    manifest = objects.pod(pod)
    manifest["status"] = {"phase": "Pending"}
    manifest["spec"]["nodeName"] = cluster.nodes[node if on is None else on].name
    cluster.policies.append(manifest)
    try:
        cluster.apply()
        yield pod
    finally:
        cluster.policies.remove(manifest)
        if pod.netns.path.exists():
            cluster.pods[key] = pod


def start(run: Run, pod: Pod) -> None:
    run.equal(f"the plugin lets {pod} start", pod.start_sandbox() or "no error", "no error")


def must_wait(run: Run, what: str, source: Pod, to: Pod) -> None:
    run.equal(f"{what}: calls that succeed", run.problems(direct(source, to), "refused", 1), [])
    run.equal("the client's plain packets", run.wire.sent_by({*source.addresses}), [])


@check()
def unpublished_pod(run: Run) -> None:
    """A pod has its identity, policies and exemptions before its address is published, and keeps its connections then."""
    far, near = run.pods["vault/far"], run.pods["vault/near"]
    with contextlib.ExitStack() as stack:
        with scheduled(run, "vault/hook", 0) as pod:
            run.cluster.policies += [objects.authorization_policy(far, pod), objects.authorization_policy(pod, far)]
            run.cluster.apply()
            pod.netns.ip("link add net1 up type veth peer name net2\naddress add 10.1.0.2/24 dev net1")
            start(run, pod)
            run.expect("to a server that admits only it", run.ways(pod, far), "encrypted")
            run.expect("from the client that it admits", direct(far, pod), "encrypted")
            run.expect("from another client", direct(near, pod), "refused")
            run.expect("to its exempt ports", direct(run.pods["legacy/far"], pod, server.EXEMPT_TCP, server.EXEMPT_UDP), "plain")
            held = stack.enter_context(run.held(direct(pod, far) + direct(far, pod)))
        pod.addresses = pod.addresses[::-1]
        run.cluster.apply()
        run.did("published its addresses, IPv6 first")
        held.must_work()


@check()
def unpublished_endpoint(run: Run) -> None:
    """A route does not hide its client from the pod network, whose policies may apply to a pod that is not published yet."""
    with scheduled(run, "legacy/early", 1) as pod, scheduled(run, "open/early", 1) as enrolled:
        service = run.cluster.add_service(pod.key, [pod])
        enrolled_service = run.cluster.add_service(enrolled.key, [enrolled])
        # Peers tell a new pod from one in the host network only if there are such pods, like their own.
        gateway = objects.pod(pod)
        gateway["metadata"]["name"] = "gateway"
        gateway["spec"]["hostNetwork"] = True
        gateway["status"] = {"phase": "Running", "podIP": "192.0.2.2", "podIPs": [{"ip": "192.0.2.2"}]}
        run.cluster.policies.append(gateway)
        try:
            run.cluster.apply()
            calls = [Call(run.pods[f"{space}/client"], service.at("http"), pod) for space in ("open", "vault")]
            run.expect("requests of enrolled clients", calls, "plain")
            start(run, enrolled)
            run.becomes("a request for a new enrolled pod", [Call(run.pods["open/client"], enrolled_service.at("http"), enrolled)], "encrypted")
        finally:
            run.cluster.policies.remove(gateway)


@check()
def false_claims(run: Run) -> None:
    """A node cannot claim another node's pod, and a reused address gets no plain text while its last pod is published."""
    cluster = run.cluster
    with scheduled(run, "vault/elsewhere", 0, on=1) as pod:
        start(run, pod)
        must_wait(run, "a pod that is scheduled on the other node", pod, run.pods["vault/far"])
    old = cluster.add_pod("legacy/old", cluster.nodes[1])
    cluster.policies.append(objects.pod(old))
    cluster.delete_pod(old)
    with scheduled(run, "vault/reuser", 1, old.addresses) as reuser:
        start(run, reuser)
        must_wait(run, "to the address of a deleted, unenrolled pod", pod, reuser)
        must_wait(run, "from that address", reuser, run.pods["open/near"])
        cluster.policies.remove(objects.pod(old))
        cluster.apply()
        run.expect("once the old pod's object is gone", direct(pod, reuser), "encrypted")


@check()
def late_source(run: Run) -> None:
    """A pod that runs before the leader has read its object gets no plain text at an address that was a machine's."""
    cluster, caller = run.cluster, run.pods["vault/client"]
    with machine(run, 246) as host:
        run.expect("to a machine", direct(caller, host), "plain")
    pod = cluster.add_pod("vault/unread", cluster.nodes[1], host.addresses)
    start(run, pod)
    run.wire.forget()
    must_wait(run, "to the pod that the leader lacks", caller, pod)
    cluster.apply()
    run.becomes("once the leader has the pod", direct(caller, pod), "encrypted")


@check(short=False)
def late_source_failover(run: Run) -> None:
    """A new leader keeps plain text from a pod that it has not read, although the pod's node does not report."""
    cluster, caller = run.cluster, run.pods["vault/client"]
    with machine(run, 247) as host:
        run.expect("to a machine", direct(caller, host), "plain")
    pod = cluster.add_pod("vault/unheard", cluster.nodes[1], host.addresses)
    del cluster.pods["vault/unheard"]
    start(run, pod)
    pod.node.helper.kill()
    cluster.reconciler.kill()
    cluster.reconciler.start()
    cluster.apply()
    run.broke("changed the leader while the pod's helper was down")
    run.wire.forget()
    must_wait(run, "to the pod that the new leader lacks", caller, pod)
    cluster.pods["vault/unheard"] = pod
    pod.node.helper.start()
    cluster.apply()
    run.becomes("once the leader has the pod", direct(caller, pod), "encrypted")


@check(short=False)
def late_deletion(run: Run) -> None:
    """A strict pod does not start at an address that the leader still has for an unenrolled pod of another node."""
    cluster, caller = run.cluster, run.pods["vault/client"]
    with machine(run, 248) as host:
        addresses = host.addresses
    old = cluster.add_pod("legacy/departed", cluster.nodes[0], addresses)
    cluster.apply()
    cluster.delete_pod(old)
    pod = cluster.add_pod("vault/heir", cluster.nodes[1], addresses)
    run.equal("the plugin holds the pod back", "has not reported" in pod.run_plugin(), True)
    with without_leader(run, frozen=True):
        run.equal("also while the leader does not respond", "has not reported" in pod.run_plugin(), True)
    cluster.apply()
    start(run, pod)
    run.becomes("once the leader has read the deletion", direct(caller, pod), "encrypted")


@check()
def leaderless_start(run: Run) -> None:
    """Without a leader, a new strict pod reaches what is outside the mesh, and gets no plain text."""
    caller = run.cluster.add_pod("vault/caller", run.cluster.nodes[1])
    with scheduled(run, "vault/orphan", 0) as pod, machine(run, 240) as database:
        run.cluster.reconciler.kill()
        run.broke("killed the reconciler")
        start(run, pod)
        must_wait(run, "to the new pod", caller, pod)
        must_wait(run, "from the new pod", pod, caller)
        run.expect("to a machine and an unenrolled pod", direct(pod, database) + direct(pod, run.pods["legacy/far"]), "plain")
        run.cluster.reconciler.start()
        run.becomes("with a new leader", direct(pod, caller) + direct(caller, pod), "encrypted")


@contextlib.contextmanager
def without_leader(run: Run, frozen: bool) -> Iterator[None]:
    reconciler = run.cluster.reconciler
    if frozen:
        reconciler.signal(signal.SIGSTOP)
    else:
        reconciler.kill()
    run.broke("froze the reconciler" if frozen else "killed the reconciler")
    try:
        yield
    finally:
        reconciler.kill()
        reconciler.start()


def reuse_addresses(run: Run, name: str, frozen: bool) -> None:
    cluster, caller = run.cluster, run.pods["vault/client"]
    old = cluster.add_pod(f"legacy/{name}", cluster.nodes[1])
    stale = cluster.add_service(f"legacy/{name}", [old])
    cluster.apply()
    with machine(run, 243) as host:
        run.expect("to a machine and an unenrolled pod", direct(caller, host) + direct(caller, old), "plain")
    cluster.policies.append(objects.pod(old))
    cluster.delete_pod(old)
    stale.pods = [old]
    with scheduled(run, f"open/{name}-a", 1, old.addresses) as first, scheduled(run, f"open/{name}-b", 1, host.addresses) as second:
        with without_leader(run, frozen):
            run.wire.forget()
            for what, pod in (("pod's", first), ("machine's", second)):
                start(run, pod)
                must_wait(run, f"to a new pod at the {what} address", caller, pod)
            protocols: tuple[Protocol, ...] = ("http", *TRANSPORTS)
            run.problems([Call(caller, stale.at(kind), first) for kind in protocols], "refused", 1)
            run.equal("its plain packets to a Service that lists the old pod", run.wire.sent_by({*caller.addresses}), [])
            caller.node.peer.kill()
            caller.node.peer.start()
            run.broke("restarted the client's peer")
            for _ in range(3):
                must_wait(run, "to the first of them", caller, first)
            run.becomes("to another unenrolled pod", direct(caller, run.pods["legacy/far"]), "plain")
            cluster.policies.remove(objects.pod(old))
            stale.pods = []
            cluster.publish()
        run.becomes("with a leader", direct(caller, first) + direct(caller, second), "encrypted")


@check()
def leaderless_reuse(run: Run) -> None:
    """Without a leader, a new pod gets no plain text at an address that was outside the mesh a moment ago."""
    reuse_addresses(run, "killed", frozen=False)


@check(short=False)
def frozen_leader_reuse(run: Run) -> None:
    """The same while the leader accepts calls and does not respond."""
    reuse_addresses(run, "frozen", frozen=True)


def start_unreported(run: Run, seconds: float, lose_leader: bool) -> None:
    caller = run.pods["vault/client"]
    with scheduled(run, "open/unreported", 1) as pod, machine(run, 242) as database:
        run.expect("to a machine", direct(caller, database), "plain")
        pod.node.peer.kill()
        run.broke("killed the peer of the new pod's node")
        if lose_leader:
            run.cluster.reconciler.kill()
            run.broke("killed the reconciler")
        start(run, pod)
        until = time.monotonic() + seconds
        reached: list[str] = []
        while time.monotonic() < until and not reached:
            reached = run.problems(direct(caller, pod), "refused", 1)
        run.equal(f"calls that reach the new pod within {seconds:g} s", reached, [])
        run.expect("to the machine", direct(caller, database), "plain")
        pod.node.peer.start()
        run.cluster.reconciler.start()
        run.becomes("with the peer back", direct(caller, pod), "encrypted")


@check()
def unreported_pod(run: Run) -> None:
    """A pod that starts while its peer is down gets no plain text from a strict pod, which still reaches its database."""
    start_unreported(run, 8, lose_leader=False)


@check()
def unreported_leaderless(run: Run) -> None:
    """The same without a leader."""
    start_unreported(run, 4, lose_leader=True)


@check(short=False)
def unreported_for_long(run: Run) -> None:
    """The same for a pod that stays unpublished."""
    start_unreported(run, 40, lose_leader=False)


@check()
def lagging_client(run: Run) -> None:
    """A strict pod does not start at a machine's address while the peer of the machine's client lags."""
    caller = run.pods["vault/client"]
    with machine(run, 245) as host:
        run.expect("to a machine", direct(caller, host), "plain")
    with scheduled(run, "vault/early", 1, host.addresses) as pod, ThreadPoolExecutor() as pool:
        with caller.node.peer.stopped():
            plugin = pool.submit(pod.run_plugin)
            time.sleep(1)
            run.broke("stalled the client's peer for 1 s")
            run.must("the plugin waits", not plugin.done(), "it has returned")
        plugin.result()
        run.eventually("with the peer back, the plugin succeeds", pod.run_plugin)
        run.wire.forget()
        run.becomes("calls to it", direct(caller, pod), "encrypted")
        run.equal("the client's plain packets", run.wire.sent_by({*caller.addresses}), [])


@check(short=False)
def lagging_bystander(run: Run) -> None:
    """Without podCIDRs, a strict pod waits for a peer that cannot be told only if that peer's pods have dialled its address."""
    caller = run.pods["vault/far"]
    # The other namespaces have Services with UDP ports, so their pods wait for every peer.
    run.cluster.modes["bare"] = "strict"
    time.sleep(LIST_COUNTS_AFTER_SECONDS)
    with scheduled(run, "bare/unused", 0) as unused, scheduled(run, "bare/dialled", 0) as dialled, ThreadPoolExecutor() as pool:
        # Until its plugin has run, a pod is a machine for the mesh. The call to the database shows that the leader has the list.
        with machine(run, 243) as database:
            run.problems(direct(caller, dialled), "refused", 1)
            run.expect("to a machine", direct(caller, database), "plain")
        with run.cluster.cut(f"tcp sport {SYNC_PORT}"):
            run.broke("cut off the replication of the caller's peer, which gossip still sees alive")
            start(run, unused)
            run.wire.forget()
            must_wait(run, "to the pod at the unused address", caller, unused)
            plugin = pool.submit(dialled.run_plugin)
            time.sleep(3)
            state = "it has started" if plugin.done() and not plugin.result() else "it waits"
            run.must("the pod at the dialled address waits", state == "it waits", state)
        plugin.result()
        run.eventually("with the peer back, the plugin succeeds", dialled.run_plugin)
        run.becomes("calls to both", direct(caller, unused) + direct(caller, dialled), "encrypted")


@check()
def unreported_strict(run: Run) -> None:
    """A strict pod does not start at a machine's address before the machine's clients can know of it."""
    caller = run.pods["vault/client"]
    with machine(run, 244) as host:
        run.expect("to a machine", direct(caller, host), "plain")
    with scheduled(run, "vault/unreported", 1, host.addresses) as pod:
        pod.node.peer.kill()
        run.broke("killed the peer of the new pod's node")
        error = pod.run_plugin()
        run.must("the plugin fails, and names the gateway", "the gateway on this node" in error, error or "no error")
        pod.node.peer.start()
        run.eventually("with the peer back, the plugin succeeds", pod.run_plugin)
        run.wire.forget()
        run.becomes("calls to it", direct(caller, pod), "encrypted")
        run.equal("the client's plain packets", run.wire.sent_by({*caller.addresses}), [])


@check()
def proxy_is_ahead(run: Run) -> None:
    """A strict pod sends no plain text to an enrolled pod when kube-proxy learns of a Service or an endpoint first."""
    cluster, caller, enrolled = run.cluster, run.pods["vault/client"], run.pods["open/far"]
    outside = cluster.add_pod("open/outside", cluster.nodes[1])
    outside.labels[objects.LABEL] = "off"
    known = cluster.add_service("open/migrating", [outside])
    unknown = objects.Service("open/new", next(cluster.numbers), [enrolled], {})
    cluster.add_service("open/later", [enrolled])
    cluster.apply()
    ahead = objects.Service(known.key, known.number, [enrolled], {})
    cluster.proxied = objects.kube_proxy(caller.node, [ahead, unknown], run.pods["vault/near"])
    caller.node.netns.nft(cluster.proxied)
    run.did("gave kube-proxy a new Service, and an enrolled endpoint for a Service that had none")

    def calls(service: objects.Service) -> list[Call]:
        return [Call(caller, service.at(kind, family), outside) for kind in TRANSPORTS for family in FAMILIES]

    run.expect("to the endpoint that the mesh knows", calls(known), "plain")
    run.expect("to the new Service", calls(unknown), "refused")


@check(short=False)
def claim_lifetime(run: Run) -> None:
    """A claim takes over a machine's address at once, outlasts each process, and ends with its sandbox."""
    cluster, caller = run.cluster, run.pods["vault/client"]
    with machine(run, 241) as host:
        run.expect("to a machine", direct(caller, host), "plain")
    with scheduled(run, "vault/init", 1, host.addresses) as pod:
        start(run, pod)
        calls = direct(caller, pod) + direct(pod, caller)
        run.expect("with a pod at the machine's address", calls, "encrypted")
        with run.held(calls) as held:
            pod.node.helper.kill()
            cluster.reconciler.kill()
            cluster.reconciler.start()
            cluster.apply()
            pod.node.helper.start()
            run.broke("changed the leader while the pod's helper was down")
            run.becomes("new calls", calls, "encrypted")
            held.must_work()
        pod.node.peer.kill()
        pod.node.peer.start()
        run.becomes("after a restart of its peer", calls, "encrypted")
        pod.delete()
        with machine(run, 241) as host:
            run.becomes("to a machine at the address of the deleted sandbox", direct(caller, host), "plain")
