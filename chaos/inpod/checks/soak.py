"""A long run of traffic, new pods and faults, to find leaks."""

import itertools
import time
from collections.abc import Callable

from inpod import objects
from inpod.check import Run, Skipped, check, direct
from testkit.leaks import ALLOWANCE, Usage, usage
from testkit.polling import repeating

FAULT_SECONDS = 2
# Longer than the idle timeout of an established UDP flow, so that neither measurement counts flows or pooled connections.
QUIET_SECONDS = 130


class Soak:
    """All faults hit node 2. The processes of node 1 keep running, and are measured."""

    def __init__(self, run: Run) -> None:
        self.run = run
        self.cluster = run.cluster
        self.steady, self.victim = run.cluster.nodes
        self.processes = [self.steady.peer, self.steady.helper, run.cluster.reconciler]
        spaces = ("open", "vault")
        self.local = [call for space in spaces for call in run.ways(run.pods[f"{space}/client"], run.pods[f"{space}/near"])]
        self.remote = [call for space in spaces for call in run.ways(run.pods[f"{space}/client"], run.pods[f"{space}/far"])]
        self.remote += run.ways(run.pods["vault/far"], run.pods["vault/near"])
        self.faults = itertools.cycle([self.kill_peer, self.freeze, self.partition, self.block_udp, self.kill_helper, self.hand_over])
        self.rounds = 0
        self.calls = 0
        self.errors: list[str] = []

    def kill_peer(self) -> None:
        self.victim.peer.kill()
        self.victim.peer.start()

    def kill_helper(self) -> None:
        self.victim.helper.kill()
        self.victim.helper.start()

    def freeze(self) -> None:
        with self.victim.peer.stopped():
            time.sleep(FAULT_SECONDS)

    def partition(self, packets: str = "") -> None:
        with self.cluster.cut(packets):
            time.sleep(FAULT_SECONDS)

    def block_udp(self) -> None:
        self.partition("meta l4proto udp")

    def hand_over(self) -> None:
        old = self.victim.peer
        self.cluster.hand_over(self.victim)
        time.sleep(FAULT_SECONDS)
        old.kill()

    def call_locally(self) -> None:
        self.errors += self.run.problems(self.local, "encrypted")
        self.calls += len(self.local)

    def call_remotely(self) -> None:
        """Gives the faults something to break, so failures do not count."""
        self.run.problems(self.remote, "encrypted", self.cluster.slack)

    def round(self, fault: Callable[[], None]) -> None:
        """One fault. Then a pod with a new identity and a policy comes, is called from the other node, and goes."""
        cluster = self.cluster
        fault()
        self.rounds += 1
        number = 100 + self.rounds % 100
        pod = cluster.add_pod(f"vault/passing-{self.rounds}", self.steady, (f"10.244.1.{number}", f"fd00:244:1::{number}"))
        caller = self.run.pods["vault/far"]
        cluster.policies = [objects.authorization_policy(pod, caller)]
        cluster.apply()
        calls = [*self.remote, *direct(caller, pod)]
        cluster.wait(f"all calls are encrypted after {fault.__name__}", lambda: self.run.problems(calls, "encrypted", cluster.slack)[:6], 40)
        cluster.delete_pod(pod)
        cluster.policies = []
        cluster.apply()

    def phase(self, name: str, seconds: float) -> dict[str, Usage]:
        """Runs rounds for that long, and measures once the mesh is idle."""
        deadline = time.monotonic() + seconds
        with repeating(self.call_locally, 1), repeating(self.call_remotely, 1):
            while time.monotonic() < deadline:
                self.round(next(self.faults))
                time.sleep(min(10, seconds / 50))
        time.sleep(QUIET_SECONDS)
        usages = {process.log.stem: usage(process.pid) for process in self.processes}
        self.run.did(f"measured after {name} and {self.rounds} faults: " + "; ".join(f"{who} {used}" for who, used in usages.items()))
        return usages


@check(short=False)
def soak(run: Run) -> None:
    """Traffic, new pods and faults for the time of --soak: memory and descriptors end where they began."""
    seconds = run.cluster.soak_seconds
    if not seconds:
        raise Skipped("needs --soak")
    test = Soak(run)
    run.becomes("at the start", [*test.local, *test.remote], "encrypted")
    run.broke(f"for {seconds} s, in turn: killed node 2's peer, froze it, cut it off, blocked its UDP, killed its helper, and replaced it")
    base = test.phase("the warm-up", seconds * 0.2)
    end = test.phase("the soak", seconds * 0.8)
    for name, used in end.items():
        run.must(f"{name} gains at most {ALLOWANCE}", not used.exceeds(base[name]), f"{base[name]} -> {used}")
    run.must("no call within node 1 fails or is in plain text", test.calls and not test.errors,
             "\n".join([f"{len(test.errors)} of {test.calls} calls", *test.errors[:6]]))
