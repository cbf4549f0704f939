"""Kill scripts. Each runs on pods of its own, and deletes them to show that nothing holds their namespaces."""

import concurrent.futures
import contextlib
import dataclasses
import signal
import threading
import time
from collections.abc import Iterator

import transcript
from inpod import client
from inpod.check import Call, Run, check, direct
from inpod.objects import LABEL
from inpod.pod import CAPTURE_PORT, Pod

FALLBACKS = "meshgate_ambient_fallbacks_total"
# Peers open and close a few descriptors of their own, such as tunnels and pooled connections.
PEER_DESCRIPTOR_SLACK = 8


@dataclasses.dataclass
class Scene:
    """A strict and a permissive pod on each node. Faults hit node 1."""

    run: Run
    strict: list[Pod]
    permissive: list[Pod]
    deleted: list[Pod] = dataclasses.field(default_factory=list)
    # The background calls, each with its error if it failed.
    made: list[tuple[Call, str]] = dataclasses.field(default_factory=list)
    # The number of those that ended before the first fault.
    before_fault: int | None = None

    @contextlib.contextmanager
    def breaking(self, fault: str) -> Iterator[None]:
        """Reports a fault, during which strict pods are expected to fail."""
        if self.before_fault is None:
            self.before_fault = len(self.made)
        yield
        self.run.broke(fault)

    def account(self, timeout: float) -> None:
        """Reports what became of the background calls. Without a fault, all must succeed."""
        def summary(calls: list[tuple[Call, str]]) -> str:
            return transcript.failed_of((error for _, error in calls if error), len(calls))

        if self.before_fault is None:
            failed = [f"{call}: {error}" for call, error in self.made if error]
            self.run.must("all background calls succeed", not failed, "\n".join([summary(self.made), *failed[:6]]))
            return
        early, later = self.made[:self.before_fault], self.made[self.before_fault:]
        if any(error for _, error in early):
            rule = f"background calls before the fault may fail, because they wait only {timeout:g} s for a reply"
            transcript.line("allowed", transcript.finding(rule, summary(early)))
        rule = "from the fault until the recovery, background calls of strict pods may fail, as they must not use plain text"
        transcript.line("allowed", transcript.finding(rule, summary(later)))

    def strict_calls(self) -> list[Call]:
        """In both directions. A permissive server would accept plain text, so a leak would not go unnoticed."""
        pairs = [(self.strict[here], pods[1 - here]) for here in (0, 1) for pods in (self.strict, self.permissive)]
        return [call for source, server in pairs for call in self.run.ways(source, server)]

    def permissive_calls(self, source: int) -> list[Call]:
        calls = self.run.ways(self.permissive[source], self.permissive[1 - source])
        return [call for call in calls if call.target.protocol != "http"]

    def all_calls(self) -> list[Call]:
        return self.strict_calls() + self.permissive_calls(0) + self.permissive_calls(1)

    def lasting_calls(self) -> list[Call]:
        return [call for pods in (self.strict, self.permissive) for here in (0, 1) for call in direct(pods[here], pods[1 - here])]

    def delete(self, pod: Pod) -> None:
        self.run.cluster.delete_pod(pod)
        self.deleted.append(pod)

    @contextlib.contextmanager
    def waiting_clients(self) -> Iterator[None]:
        """Strict pods connect during a fault that the block ends."""
        calls = [call for call in self.strict_calls() if call.target.protocol == "tcp"]
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            problems = pool.submit(self.run.problems, calls, "encrypted", 8 * self.run.timeout)
            time.sleep(self.run.silence)
            yield
            self.run.equal(f"failures of {len(calls)} strict connections that were opened during the fault", problems.result()[:6], [])

    @contextlib.contextmanager
    def traffic(self, timeout: float) -> Iterator[None]:
        """The strict pods keep making calls meanwhile."""
        done, calls = threading.Event(), self.strict_calls()

        def repeat(share: list[Call]) -> None:
            while not done.wait(0.05):
                share.append(call := share.pop(0))
                reply = client.call(call.source.netns, call.target, timeout)
                self.made.append((call, reply.error))

        threads = [threading.Thread(target=repeat, args=(calls[start::4],)) for start in range(4)]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            done.set()
            for thread in threads:
                thread.join()


@contextlib.contextmanager
def scene(run: Run, timeout: float = 0.3) -> Iterator[Scene]:
    """Afterwards the mesh must work again, the strict pods must have sent no plain packet, and nothing may have leaked."""
    cluster = run.cluster
    helpers = [node.helper.descriptors() for node in cluster.nodes]
    peers = [node.peer.descriptors() for node in cluster.nodes]
    strict, permissive = ([cluster.add_pod(f"{space}/on-{node.number}", node) for node in cluster.nodes] for space in ("vault", "open"))
    for pod in strict + permissive:
        cluster.add_service(pod.key, [pod])
    cluster.apply()
    made = Scene(run, strict, permissive)
    run.did("added a strict and a permissive pod to each node; the strict ones keep making background calls")
    run.expect("before the fault", made.all_calls(), "encrypted")
    with made.traffic(timeout):
        yield made
        run.becomes("after the recovery", made.all_calls(), "encrypted", 30)
    made.account(timeout)
    leaks = run.wire.sent_by({address for pod in strict for address in pod.addresses})
    run.must("strict pods send no plain packet", not leaks, leaks[:6] or f"none in {len(made.made)} background calls")
    enrolled = [pod for pod in run.pods.values() if cluster.enrolled(pod)]
    run.eventually("each enrolled pod has one listener for each family", lambda: {
        pod.key: count for pod in enrolled if (count := pod.netns.tcp_listeners(CAPTURE_PORT)) != 2
    }, 10)
    for pod in [pod for key, pod in run.pods.items() if key not in cluster.standard[0]]:
        made.delete(pod)
    cluster.apply()
    run.eventually(f"the namespaces of {len(made.deleted)} deleted pods are freed", lambda: [
        pod.key for pod in made.deleted if pod.veth in pod.node.netns.interfaces()
    ])
    limits = [(node.helper, limit) for node, limit in zip(cluster.nodes, helpers, strict=True)]
    limits += [(node.peer, limit + PEER_DESCRIPTOR_SLACK) for node, limit in zip(cluster.nodes, peers, strict=True)]
    run.eventually("helpers and peers hold no more descriptors than before", lambda: [
        f"{process.log.stem}: {count} > {limit}" for process, limit in limits if (count := process.descriptors()) > limit
    ], 10)


def lose_peer(run: Run, number: signal.Signals) -> None:
    node = run.cluster.nodes[0]
    with scene(run) as made:
        before = node.metric(FALLBACKS)
        with made.breaking(f"sent {number.name} to the peer of node 1"):
            node.peer.signal(number)
        run.becomes("permissive pods on that node", made.permissive_calls(0), "plain")
        run.becomes("permissive pods that call that node", made.permissive_calls(1), "plain", 30)
        run.expect("strict pods", made.strict_calls(), "refused")
        with made.waiting_clients():
            node.peer.start()
            run.did("let the peer run again")
        run.eventually(f"{FALLBACKS} counts the plain connections", lambda: node.metric(FALLBACKS) <= before and "no increase")


def lose_helper(run: Run, number: signal.Signals) -> None:
    node = run.cluster.nodes[0]
    with scene(run) as made, run.held([
        # A permissive pod falls back with each datagram, also in an open flow.
        call for call in made.lasting_calls() if call.target.protocol != "udp" or call.source in made.strict
    ]) as held:
        with made.breaking(f"sent {number.name} to the helper of node 1"):
            node.helper.signal(number)
        run.becomes("permissive pods on that node", made.permissive_calls(0), "plain")
        held.must_work()
        # This client has no pooled connection yet, so the server is dialled from its node.
        routed = [call for call in run.ways(run.pods["open/far"], made.permissive[0]) if call.target.protocol == "http"]
        run.eventually("a routed request reaches a permissive pod on that node", lambda: [
            reply.error for call in routed if (reply := client.call(call.source.netns, call.target, run.timeout)).error
        ])
        with made.waiting_clients():
            node.helper.start()
            run.did("let the helper run again")
        run.becomes("new calls", made.all_calls(), "encrypted")
        run.expect("that routed request, whose server must see the client again", routed * 4, "encrypted")
        held.must_work()


@check()
def kill_peer(run: Run) -> None:
    """While the peer is dead, strict pods leak nothing and permissive pods fall back."""
    lose_peer(run, signal.SIGKILL)


@check(short=False)
def stop_peer(run: Run) -> None:
    """While the peer is frozen, strict pods leak nothing and permissive pods fall back."""
    lose_peer(run, signal.SIGSTOP)


@check()
def fallback_ends(run: Run) -> None:
    """A routed response that fell back to plain text ends when its client turns strict."""
    cluster, far = run.cluster, run.pods["open/far"]
    source, other, target = run.pods["open/client"], run.pods["open/near"], cluster.services[far.key].at("http")

    def problem() -> str:
        reply = client.call(source.netns, target, run.timeout)
        return reply.error or ("" if run.wire.interfaces_with(reply.marker) else "encrypted")

    far.node.peer.kill()
    run.broke("killed the peer of node 2")
    run.eventually("routed requests to that node fall back to plain text", problem, 30)
    with client.endless(other.netns, target, run.timeout) as staying, client.endless(source.netns, target, run.timeout) as ending:
        source.labels[LABEL] = "strict"
        cluster.publish()
        run.did(f"labeled {source} strict, under open responses to it and to {other}")
        run.eventually("its response ends", lambda: client.is_open(ending) and "open", 10)
        run.must(f"the response to {other} stays open", stays := client.is_open(staying), "open" if stays else "closed")
    far.node.peer.start()
    run.did("started the peer again")
    run.becomes("with the peer back", run.ways(source, far), "encrypted", 30)


@check()
def kill_helper(run: Run) -> None:
    """While the helper is dead, open connections go on, strict pods leak nothing and permissive pods fall back."""
    lose_helper(run, signal.SIGKILL)


@check(short=False)
def stop_helper(run: Run) -> None:
    """While the helper is frozen, open connections go on, strict pods leak nothing and permissive pods fall back."""
    lose_helper(run, signal.SIGSTOP)


@check()
def churn(run: Run) -> None:
    """Pods come and go, and reuse addresses, while the peer and the helper restart."""
    cluster, node = run.cluster, run.cluster.nodes[0]
    with scene(run) as made:
        pods = [cluster.add_pod(f"vault/churn-0-{index}", node) for index in range(4)]
        cluster.apply()
        for turn, victims in enumerate(([node.peer], [node.helper], [node.peer, node.helper], []), 1):
            if victims:
                with made.breaking(f"killed {' and '.join(victim.log.stem for victim in victims)}"):
                    for process in victims:
                        process.kill()
            for index, old in enumerate(pods):
                if index == 2:
                    for process in victims:
                        process.start()
                made.delete(old)
                pods[index] = cluster.add_pod(f"vault/churn-{turn}-{index}", node, old.addresses if index % 2 else None)
                cluster.publish()
            run.did("replaced 4 pods, 2 of them at the same address" + (", and restarted what was killed halfway" if victims else ""))
            cluster.apply()
            calls = [call for pod in pods for call in direct(pod, made.strict[1]) + direct(made.strict[1], pod)]
            run.becomes("to and from the new pods", calls, "encrypted")


@check(short=False)
def upgrade(run: Run) -> None:
    """Each peer hands over to a successor under open connections, and no call fails."""
    with scene(run, run.timeout) as made, contextlib.ExitStack() as replaced:
        olds = [node.peer for node in run.cluster.nodes]
        with run.held(made.lasting_calls()) as held:
            for node, old in zip(run.cluster.nodes, olds, strict=True):
                replaced.callback(old.kill)
                run.cluster.hand_over(node)
                run.broke(f"started a successor on {node.name}, and sent SIGTERM to the old peer")
                # Longer than the helper waits for a heartbeat.
                time.sleep(2.5)
                run.expect("new calls", made.all_calls(), "encrypted")
                held.must_work()
        run.eventually("the old peers exit", lambda: [old.log.stem for old in olds if old.running], 90)


@check(short=False)
def reboot(run: Run) -> None:
    """A node that starts again without a reconciler enrolls its pods from the stored state."""
    cluster, node = run.cluster, run.cluster.nodes[0]
    old = cluster.add_pod("vault/rebooted", node)
    cluster.apply()
    # The peer stores its state in the background.
    time.sleep(2 * cluster.slack)
    for process in (cluster.reconciler, node.peer, node.helper):
        process.kill()
    cluster.delete_pod(old)
    pod = cluster.add_pod(old.key, node, old.addresses)
    node.helper.start()
    run.broke("killed the reconciler and all of node 1, gave a strict pod a new namespace, and started only the helper")
    run.eventually("the CNI plugin waits for the peer", lambda: "has not reported" not in pod.run_plugin())
    run.expect("plain calls to it", direct(run.pods["legacy/client"], pod), "refused")
    run.expect("its calls", direct(pod, run.pods["open/far"]), "refused")
    node.peer.start()
    run.did("started the peer")
    run.eventually("the CNI plugin succeeds", pod.run_plugin)
    run.becomes("its calls", direct(pod, run.pods["vault/far"]), "encrypted", 30)
