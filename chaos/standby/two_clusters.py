"""Breaks two meshes that are each other's standby, while clients call the eastern one.

No call may arrive twice. A call may fail only if it was open when its pod was killed, or while no cluster could serve.
"""

import collections
import contextlib
import time
from collections.abc import Iterator
from pathlib import Path

from standby.cluster import Cluster, publish_names, run_guide
from standby.load import FAILURES, NUMBERS, Call, Load, WebSocket
from standby.mesh import SECONDS
from testkit import Failure, polling

FULL_RUN_POSTS = 10_000
# How many calls in a row each client must get from the expected cluster.
CONFIRMATIONS = 5
MOVES = "meshgate_standby_requests_total"
STANDBY_IN_USE = "MG0515"


class Trial:
    def __init__(self, east: Cluster, west: Cluster, load: Load) -> None:
        self.east = east
        self.west = west
        self.load = load
        # The periods in which open calls may fail, each with its cause.
        self.outages: list[tuple[float, float, str]] = []

    @contextlib.contextmanager
    def outage(self, cause: str) -> Iterator[None]:
        began = time.monotonic()
        yield
        self.outages.append((began, time.monotonic(), cause))

    def expect(self, step: str, cluster: Cluster | None) -> None:
        """Waits until `cluster` serves the latest calls of every client. With None, until every client has had a failure."""
        began = time.monotonic()

        def lagging() -> list[str]:
            calls = self.load.since(began)
            arrived = set(cluster.arrivals() if cluster else [])
            results: dict[str, list[bool]] = {client: [] for client in self.load.clients}
            for call in calls:
                results[call.client].append(call.number in arrived and not call.error if cluster else bool(call.error))
            wanted = [True] * (CONFIRMATIONS if cluster else 1)
            return [client for client, found in results.items() if found[-len(wanted):] != wanted]

        outcome = f"{cluster.name} serves" if cluster else "calls fail"
        if clients := polling.remaining(lagging, SECONDS, interval=0.2):
            errors = collections.Counter(f"{call.client}: {call.error}" for call in self.load.since(began) if call.error)
            raise Failure(f"{step}: expected that {outcome}, for {clients}. Errors: {errors.most_common(5)}")
        print(f"      {step:56}{outcome} after {time.monotonic() - began:.1f} s", flush=True)

    def scale_to_zero(self) -> None:
        self.east.scale_to_zero()
        self.expect("east is scaled to zero", self.west)
        websocket = WebSocket(self.east.listeners("front")[0], next(NUMBERS))
        self.east.scale_up()
        self.expect("east is scaled up", self.east)
        try:
            websocket.finish()
        except FAILURES as failure:
            raise Failure(f"a WebSocket to west did not survive the return to east: {failure!r}") from None

    def kill_pods(self) -> None:
        with self.outage("a killed pod had it"):
            self.east.kill_pods()
        self.expect("east's pods are killed", self.west)
        self.east.start_pods()
        self.expect("east's pods are back", self.east)

    def drop_packets(self) -> None:
        self.west.drop_packets()
        self.expect("packets to west are dropped", self.east)
        with self.outage("no cluster could serve"):
            self.east.scale_to_zero()
            time.sleep(3)
            self.west.pass_packets()
            # A gateway skips a backend that has not accepted for 5 s.
            self.expect("east is at zero, and packets to west pass again", self.west)
        self.east.scale_up()
        self.expect("east is scaled up", self.east)

    def change_leader(self) -> None:
        self.east.scale_to_zero()
        old = self.east.leader()
        if old is None:
            raise Failure("east has no leader")
        self.east.peers[old].kill()
        self.expect("east is at zero, and its leader is killed", self.west)
        others = [peer for number, peer in self.east.peers.items() if number != old]
        polling.wait_until("get a new leader", lambda: self.east.leader() not in (old, None), others, SECONDS, interval=0.2)
        polling.wait_until(f"report {STANDBY_IN_USE} under the new leader", self.reports_standby, others, SECONDS, interval=0.5)
        self.east.peers[old].start()
        self.east.scale_up()
        self.expect("east is scaled up under the new leader", self.east)

    def reports_standby(self) -> bool:
        return any(finding["code"] == STANDBY_IN_USE for finding in self.east.meshctl("analyze").get("findings", []))

    def stop_both(self) -> None:
        with self.outage("no cluster could serve"):
            self.west.scale_to_zero()
            self.east.scale_to_zero()
            self.expect("both are scaled to zero", None)
            self.west.scale_up()
        self.expect("west is scaled up", self.west)
        self.east.scale_up()
        self.expect("east is scaled up", self.east)

    def excuse(self, call: Call) -> str | None:
        return next((cause for began, ended, cause in self.outages if call.began <= ended and call.ended >= began), None)

    def posts(self) -> int:
        return sum(call.client.startswith(("POST", "upload")) for call in self.load.calls)

    def check_calls(self) -> None:
        calls = self.load.calls
        arrivals = collections.Counter(self.east.arrivals() + self.west.arrivals())
        kinds = collections.Counter(call.client.split()[0] for call in calls)
        print(f"      sent {', '.join(f'{count} {kind}' for kind, count in kinds.most_common())}; west got {len(self.west.arrivals())}")
        for cause, count in collections.Counter(filter(None, (self.excuse(call) for call in calls if call.error))).items():
            print(f"      allowed: {count} failed, because {cause}")
        problems = {
            "arrived twice": [call for call in calls if arrivals[call.number] > 1],
            "succeeded without arriving": [call for call in calls if not call.error and not arrivals[call.number]],
            "failed": [call for call in calls if call.error and not self.excuse(call)],
        }
        if lines := [f"{len(found)} calls {what}, such as {found[:3]}" for what, found in problems.items() if found]:
            raise Failure("\n".join([*lines, f"outages: {self.outages}"]))

    def check_ways(self) -> None:
        """Fails if the calls did not take the ways that this test is about."""
        for cause in "no_endpoints", "unreachable":
            if not self.east.metric(MOVES, f'cause="{cause}"'):
                raise Failure(f"east has counted no move with the cause {cause}")
        if self.west.metric(MOVES):
            raise Failure("west has sent calls back to east")
        for cluster in self.east, self.west:
            cluster.check_peers()
            if not cluster.metric("meshgate_picks_total", 'via="tunnel"'):
                raise Failure(f"no call has crossed the tunnel of {cluster.name}")


def run(root: Path, is_short: bool) -> None:
    with contextlib.ExitStack() as stack:
        clusters = east, west = [Cluster(root, "east", 1, stack), Cluster(root, "west", 11, stack)]
        publish_names(root, clusters)
        for cluster in clusters:
            cluster.wait_until_ready()
            cluster.scale_up()
        run_guide(root, clusters, "two-clusters")
        for cluster in clusters:
            cluster.add_grpc_routes()
            cluster.open_balancer()
        run_guide(root, clusters, "two-clusters-check")
        trial = Trial(east, west, Load(east.listeners("front"), root))
        with trial.load.running():
            trial.expect("both are up", east)
            while True:
                for fault in trial.scale_to_zero, trial.kill_pods, trial.drop_packets, trial.change_leader, trial.stop_both:
                    fault()
                if is_short or trial.posts() >= FULL_RUN_POSTS:
                    break
        trial.check_calls()
        trial.check_ways()
        run_guide(root, clusters, "two-clusters-remove")
