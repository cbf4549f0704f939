"""Runs scripts in batches: creates the pods and Services of a batch together, and then runs its scripts concurrently."""

import concurrent.futures
import dataclasses
import itertools
import random
import sys
import threading
from collections.abc import Callable, Iterable, Iterator

from inpod import client
from inpod.check import in_parallel
from inpod.cluster import Cluster
from inpod.differential.model import Difference
from inpod.differential.outage import Outage
from inpod.differential.script import Script
from inpod.differential.services import Services
from inpod.differential.session import Setup
from inpod.differential.tcp import TcpSession
from inpod.differential.udp import UdpSession
from inpod.pod import FAMILIES, Pod

NAMESPACES = {"unenrolled": "legacy", "permissive": "open", "strict": "vault"}
SERVERS = {"one-node": "near", "two-nodes": "far"}
BATCH_RUNS = 1500
BATCH_PODS = 60
# The runs that share one outage.
OUTAGE_RUNS = 100
# Above the mesh's own ports, and below the node ports.
SERVER_PORTS = range(16000, 30000)
# The model expects an ICMP error for each datagram to a closed port. A host drops
# fragments once too many others come between them, which concurrent scripts would cause.
SYSCTLS: dict[str, int | str] = {"ipv4/icmp_ratemask": 0, "ipv6/icmp/ratemask": "\n", "ipv4/ipfrag_max_dist": 0}


@dataclasses.dataclass(frozen=True)
class Trial:
    """One run of a script."""

    script: Script
    mode: str
    placement: str


@dataclasses.dataclass(frozen=True)
class Finding:
    trial: Trial
    kind: str
    message: str


def batches(trials: Iterable[Trial]) -> Iterator[list[Trial]]:
    batch: list[Trial] = []
    pods = 0
    for trial in trials:
        batch.append(trial)
        pods += len(trial.script.removed_sides)
        if len(batch) == BATCH_RUNS or pods >= BATCH_PODS:
            yield batch
            batch = []
            pods = 0
    if batch:
        yield batch


class Lab:
    def __init__(self, cluster: Cluster, jobs: int, faults: list[str], seed: int) -> None:
        self.faults = itertools.cycle(faults) if faults else None
        self.dice = random.Random(seed)
        self.cluster = cluster
        self.jobs = jobs
        self.ports = itertools.cycle(SERVER_PORTS)
        self.hosts = itertools.cycle(range(50, 250))
        self.serials = itertools.count()
        self.services = Services()
        self.temporary: list[Pod] = []
        # Pods that are gone, but whose objects may not be yet.
        self.removed: set[Pod] = set()
        self.publishing = threading.Lock()
        for netns in [node.netns for node in cluster.nodes] + [pod.netns for pod in cluster.pods.values()]:
            netns.sysctl(SYSCTLS)
        cluster.services.clear()
        cluster.restore()
        cluster.wait_for_tunnels()
        self.wait_for_network([*cluster.pods.values()])

    def wait_for_network(self, pods: list[Pod]) -> None:
        """A new interface may drop packets until it knows its neighbors."""
        def problems(pod: Pod) -> list[str]:
            far = self.cluster.pods[f"{pod.namespace}/{'far' if pod.node.number == 1 else 'near'}"]
            replies = [client.call(pod.netns, far.at("tcp", family), 5) for family in FAMILIES]
            return [f"{pod}: {reply}" for reply in replies if reply.error]

        self.cluster.wait("the pods reach the other node", lambda: [*filter(None, in_parallel(problems, pods))])

    def run(self, batch: list[Trial], timeout: float) -> list[Finding]:
        self.services = Services()
        setups = [self.prepare(trial, timeout) for trial in batch]
        for node in self.cluster.nodes:
            node.netns.nft(self.services.rules())
        self.publish()
        self.cluster.wait_for_rules()
        self.wait_for_network(self.temporary)
        # Removals go first, so that many of them share one change of the objects.
        ordered = sorted(zip(batch, setups, strict=True), key=lambda pair: not pair[0].script.removed_sides)
        if self.faults:
            groups = [ordered[start:start + OUTAGE_RUNS] for start in range(0, len(ordered), OUTAGE_RUNS)]
            findings = [finding for group in groups for finding in self.run_with_outage(group, next(self.faults))]
        else:
            with concurrent.futures.ThreadPoolExecutor(self.jobs) as pool:
                findings = [*filter(None, pool.map(lambda pair: self.run_one(*pair), ordered))]
        in_parallel(self.remove_pod, self.temporary)
        self.temporary.clear()
        self.removed.clear()
        for process in self.cluster.processes():
            process.check_running()
        return findings

    def run_with_outage(self, group: list[tuple[Trial, Setup]], fault: str) -> list[Finding]:
        outage = Outage(self.cluster, len(group), fault, self.dice)

        def run(trial: Trial, setup: Setup, step: int) -> Finding | None:
            # The helper resets the connections of a pod that is removed while no peer runs, which the model does not allow.
            is_spared = fault == "crash" and trial.script.removed_sides
            with outage.before(sys.maxsize if is_spared else step) as before_step:
                return self.run_one(trial, setup, before_step)

        with concurrent.futures.ThreadPoolExecutor(len(group)) as pool:
            results = [pool.submit(run, trial, setup, self.dice.randint(1, len(trial.script.steps) + 1)) for trial, setup in group]
            outage.run()
        self.wait_for_network([self.cluster.pods["vault/client"]])
        return [*filter(None, (result.result() for result in results))]

    def run_one(self, trial: Trial, setup: Setup, before_step: Callable[[int], None] = lambda _: None) -> Finding | None:
        session = TcpSession(trial.script, setup) if trial.script.protocol == "tcp" else UdpSession(trial.script, setup)
        try:
            session.run(before_step)
        except Difference as difference:
            return Finding(trial, f"{trial.script.protocol.upper()}: {difference.kind}", f"at {session.position}: {difference}")
        return None

    def prepare(self, trial: Trial, timeout: float) -> Setup:
        script = trial.script
        names = {"client": "client", "server": SERVERS[trial.placement]}
        pods = {side: self.cluster.pods[f"{NAMESPACES[trial.mode]}/{name}"] for side, name in names.items()}
        for side in script.removed_sides:
            pods[side] = self.add_pod_beside(pods[side])
        port = next(self.ports)
        destination = (pods["server"].address(script.family), port)
        if script.target.endswith("service"):
            destination = self.services.expose(None if script.target == "empty-service" else pods["server"], script, port)
        return Setup(pods, port, destination, self.remove_pod, timeout)

    def add_pod_beside(self, neighbor: Pod) -> Pod:
        node = neighbor.node
        host = next(self.hosts)
        addresses = (f"10.244.{node.number}.{host}", f"fd00:244:{node.number}::{host}")
        pod = self.cluster.add_pod(f"{neighbor.namespace}/job-{next(self.serials)}", node, addresses)
        pod.netns.sysctl(SYSCTLS)
        self.temporary.append(pod)
        return pod

    def remove_pod(self, pod: Pod) -> None:
        """Returns when both peers know that the pod is gone."""
        if pod in self.removed:
            return
        pod.node.netns.delete_interface(pod.veth)
        pod.delete()
        self.removed.add(pod)
        with self.publishing:
            if pod.key in self.cluster.pods:
                for gone in self.removed.copy():
                    self.cluster.pods.pop(gone.key, None)
                self.publish()

    def publish(self) -> None:
        self.cluster.policies = self.services.objects(self.cluster.pods)
        self.cluster.publish()
        self.cluster.wait_for_objects()
