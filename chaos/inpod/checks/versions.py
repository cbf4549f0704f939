"""Upgrades from the program that `--old-bin` names, and rollbacks to it."""

import contextlib
import dataclasses
import shutil
import signal
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import transcript
from inpod import client, edge_conditions
from inpod.check import Call, Run, Skipped, check, direct
from inpod.checks.kills import Scene
from inpod.cluster import Cluster
from inpod.node import Node, Process
from inpod.objects import SERVICE_PORTS
from inpod.restrictions import Restrictions, gateway_with_parameters
from testkit import objects, polling
from testkit.objects import MESHGATE_API, Object, make

MESSAGE_BYTES = 1000
EDGE_ROUTE = {"targetRefs": [{"kind": "HTTPRoute", "name": "edge"}]}
TOKENS = {"providers": [{"issuer": "a", "jwks": {"inline": f'{{"keys": [{{"kty": "OKP", "crv": "Ed25519", "x": "{"A" * 43}"}}]}}'}}]}
# Restrictions that 0.2.0 lacks, each with this version's status for a request without credentials.
NEW_RESTRICTIONS: dict[str, tuple[Object, int]] = {
    "require": ({"require": [{"claim": "sub"}]}, 403),
    "suffixes": ({"jwt": {**TOKENS, "require": [{"claim": "email", "suffixes": ["@shop.test"]}]}}, 401),
    "userHeader": ({"basicAuth": {"secretRef": {"name": "users"}, "userHeader": "X-User"}}, 401),
    "idTokenHeader": ({"oidc": {"issuer": "http://id.test", "clientID": "shop", "idTokenHeader": "X-Id-Token"}}, 401),
    "externalAuth": ({"externalAuth": {"backendRef": {"name": "near", "port": 80}}}, 200),
}
NEW_PARAMETERS: dict[str, Object] = {
    "networkPolicy": {"networkPolicy": {"podLabels": {"app": "edge"}}},
    "trustedHops": {"trustedProxies": ["192.0.2.0/24"], "trustedHops": 2},
}


class Stream:
    """A connection or flow that a thread keeps busy."""

    def __init__(self, run: Run, call: Call, opened: str) -> None:
        self.name = f"{call}, opened {opened}"
        self.is_udp = call.target.protocol == "udp"
        self.conversation = run.open(call.source, call.target)
        self.conversation.socket.settimeout(run.cluster.slack if self.is_udp else 4 * run.timeout)
        self.results: list[str] = []
        # When the last call that succeeded began.
        self.confirmed = 0.0
        self.done = threading.Event()
        self.thread = threading.Thread(target=self.repeat, daemon=True)
        self.thread.start()

    def repeat(self) -> None:
        with self.conversation:
            while not self.done.wait(0.7):
                started = time.monotonic()
                error = self.conversation.call(MESSAGE_BYTES).error
                self.results.append(error)
                if not error:
                    self.confirmed = started
                elif not self.is_udp:
                    return
                else:
                    # Discards late replies.
                    with contextlib.suppress(OSError):
                        while self.conversation.socket.recv(1):
                            pass


def restart(process: Process, program: Path) -> None:
    process.signal(signal.SIGTERM)
    process.wait()
    process.use(program)
    process.start()


def old_program(cluster: Cluster) -> Path:
    if cluster.old_program is None:
        raise Skipped("it needs --old-bin")
    return cluster.old_program


def replace(cluster: Cluster, cleanup: contextlib.ExitStack, part: str, node: Node, program: Path) -> None:
    if part == "peer":
        cleanup.callback(node.peer.kill)
        cluster.hand_over(node, program=program)
    else:
        restart(node.helper if part == "helper" else cluster.reconciler, program)
    cluster.apply()
    # Longer than the helper waits for a heartbeat.
    time.sleep(2.5)


class Rollout:
    """The pods' traffic during a rollout. Each mix of versions opens streams, which must survive all later steps."""

    def __init__(self, run: Run, cleanup: contextlib.ExitStack) -> None:
        self.run = run
        self.cleanup = cleanup
        strict, permissive = ([run.pods[f"{namespace}/{name}"] for name in ("near", "far")] for namespace in ("vault", "open"))
        self.scene = Scene(run, strict, permissive)
        self.streams: list[Stream] = []

    def verify(self, moment: str) -> None:
        run = self.run
        local = [call for name in ("vault", "open") for call in direct(run.pods[f"{name}/client"], run.pods[f"{name}/near"])]
        run.eventually("new calls succeed, encrypted,", lambda: run.problems(self.scene.all_calls() + local, "encrypted")[:6])
        for call in self.scene.lasting_calls() + local:
            self.streams.append(Stream(run, call, moment))
            self.cleanup.callback(self.streams[-1].done.set)
        now = time.monotonic()

        def waiting() -> list[Stream]:
            return [stream for stream in self.streams if stream.confirmed < now and stream.thread.is_alive()]

        polling.remaining(waiting, 4 * run.timeout)
        broken = [stream for stream in self.streams if stream.confirmed < now or not stream.thread.is_alive()]
        saw = [f"{len(broken)} of {len(self.streams)} failed", *(f"{stream.name}: {stream.results[-1:]}" for stream in broken[:8])]
        run.must("open connections and flows keep working", not broken, "\n".join(saw))
        self.streams = [stream for stream in self.streams if stream not in broken]
        strict = {address for pod in run.pods.values() if pod.namespace == "vault" for address in pod.addresses}
        run.equal("plain packets of strict pods", run.wire.sent_by(strict)[:6], [])

    def account(self, verb: str) -> None:
        """An upgrade loses nothing. In a rollback, what is on its way may be lost when the old version takes over."""
        datagrams = [stream.results.pop() for stream in self.streams if stream.is_udp for _ in range(len(stream.results))]
        calls = [self.scene.made.pop()[1] for _ in range(len(self.scene.made))]
        for what, results in (("datagrams", datagrams), ("new calls", calls)):
            saw = transcript.failed_of(filter(None, results), len(results))
            if verb == "upgraded":
                self.run.must(f"no {what} fail in the upgrade", not any(results), saw)
            else:
                transcript.line("allowed", transcript.finding(f"{what} may fail while the old version takes over", saw))


def install(cluster: Cluster, program: Path) -> None:
    """Starts the mesh afresh, without rules or state from another version."""
    for process in cluster.processes():
        process.kill()
    for node in cluster.nodes:
        node.netns.run(*node.helper_command, "--uninstall")
    for folder in (cluster.files.folders["state"], cluster.files.folders["run"], *(node.folder / "helper" for node in cluster.nodes)):
        for path in folder.iterdir():
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink()
    for process in cluster.processes():
        process.use(program)
    cluster.restore()
    cluster.wait_for_tunnels()


def upgrade_and_roll_back(run: Run, *parts: str) -> None:
    cluster = run.cluster
    old = old_program(cluster)
    new = cluster.files.program
    steps = [(part, node) for part in parts for node in cluster.nodes if part != "reconciler" or node.number == 1]
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(install, cluster, new)
        install(cluster, old)
        run.wire.forget()
        run.did("installed the old version")
        rollout = Rollout(run, cleanup)
        rollout.verify("at the start")
        with rollout.scene.traffic(run.timeout):
            for verb, program, order in (("upgraded", new, steps), ("rolled back", old, steps[::-1])):
                for part, node in order:
                    run.broke(f"{verb} the {part} of {node.name}")
                    replace(cluster, cleanup, part, node, program)
                    rollout.verify(f"after {part} {node.number} was {verb}")
                rollout.account(verb)


@check(short=False)
def helpers_first(run: Run) -> None:
    """Open connections survive an upgrade of the helpers, peers and reconciler, in that order, and its rollback."""
    upgrade_and_roll_back(run, "helper", "peer", "reconciler")


@check(short=False)
def peers_first(run: Run) -> None:
    """Open connections survive an upgrade of the reconciler, peers and helpers, in that order, and its rollback."""
    upgrade_and_roll_back(run, "reconciler", "peer", "helper")


@check(short=False)
def shared_restrictions(run: Run) -> None:
    """A peer of 0.3.0 or later and a new one enforce the same restrictions under load, with either version as the leader."""
    cluster = run.cluster
    old = old_program(cluster)
    new = cluster.files.program
    one, two = cluster.nodes
    steps = [("peer", one), ("reconciler", one), ("peer", two)]
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(install, cluster, new)
        install(cluster, old)
        run.did("installed the old version")
        restrictions = Restrictions(run)
        with restrictions.traffic():
            # The rollback keeps the order, so that each node has each version under each leader.
            for verb, program in (("upgraded", new), ("rolled back", old)):
                for part, node in steps:
                    run.broke(f"{verb} the {part} of {node.name}")
                    replace(cluster, cleanup, part, node, program)
                    restrictions.verify()


def second_gateway(spec: Object) -> list[Object]:
    """A Gateway with parameters, and a route."""
    return [*gateway_with_parameters(spec), objects.route("vault/hops", "hops", [objects.forward("far", SERVICE_PORTS["http"])])]


def allow_beside_deny(target: Object) -> list[Object]:
    """Policies under which this version refuses only a port that nothing uses."""
    rules = {"ALLOW": {}, "DENY": {"networkAttributes": {"ports": [9]}}}
    return [make(MESHGATE_API, "AuthorizationPolicy", f"vault/{action.lower()}", spec={"action": action, "targetRefs": [target], "rules": [rule]})
            for action, rule in rules.items()]


@contextlib.contextmanager
def one_old_peer(run: Run) -> Iterator[None]:
    cluster = run.cluster
    old = old_program(cluster)
    new = cluster.files.program
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(install, cluster, new)
        install(cluster, old)
        restart(cluster.nodes[1].peer, new)
        restart(cluster.reconciler, new)
        run.did("installed the old version, and upgraded the reconciler and the second peer")
        yield


def old_reconciler_must_not_lead(run: Run, epoch: Path) -> None:
    marked = epoch.read_text()
    restart(run.cluster.reconciler, old_program(run.cluster))
    run.broke("rolled the reconciler back, and waited for longer than a lease")
    time.sleep(20)
    run.equal("the epoch is unchanged", epoch.read_text() == marked, True)


@check(short=False)
def new_restrictions(run: Run) -> None:
    """A 0.2.0 peer closes a route whose restriction it lacks, and a 0.2.0 reconciler leads only once that is removed."""
    cluster = run.cluster
    old = old_program(cluster)
    new = cluster.files.program
    users = make("v1", "Secret", "vault/users", stringData={"auth": "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="})
    epoch = cluster.files.folders["run"] / "epoch"

    def statuses() -> list[int]:
        return [client.get(node.netns, node.gateway, "/")[0] for node in cluster.nodes]

    with one_old_peer(run):
        for name, (spec, status) in NEW_RESTRICTIONS.items():
            cluster.policies = [users, make(MESHGATE_API, "RoutePolicy", "vault/edge", spec={**EDGE_ROUTE, **spec})]
            cluster.apply()
            run.equal(f"statuses of the old and the new peer with {name}", statuses(), [500, status])
        restricted = cluster.policies
        cluster.policies = allow_beside_deny({"kind": "Gateway", "name": "edge"})
        # The old peer then also refuses the request for which `apply` would wait.
        cluster.publish()
        run.eventually("only the old peer closes a Gateway with an ALLOW beside a DENY", lambda: statuses() != [403, 200])
        cluster.policies = allow_beside_deny({"kind": "Pod", "selector": {}})
        cluster.apply()
        run.equal("statuses of the old and the new peer with both for the pods", statuses(), [403, 200])
        second = [dataclasses.replace(node.gateway, address=f"127.{node.number}.2.1") for node in cluster.nodes]
        for name, spec in NEW_PARAMETERS.items():
            cluster.policies = restricted + second_gateway(spec)
            cluster.apply()
            found = [client.get(node.netns, gateway, "/")[0] for node, gateway in zip(cluster.nodes, second, strict=True)]
            run.equal(f"statuses of the old and the new peer with {name}", found, [500, 200])
        run.eventually("the epoch is marked", lambda: "needs-access-rules" not in epoch.read_text())
        old_reconciler_must_not_lead(run, epoch)
        run.equal("the old peer's status", statuses()[0], 500)
        restart(cluster.reconciler, new)
        cluster.policies = []
        cluster.apply()
        run.eventually("without the restriction, the epoch is a number", lambda: not epoch.read_text().strip().isdigit())
        restart(cluster.reconciler, old)
        cluster.apply()
        run.equal("statuses under the old reconciler", statuses(), [200, 200])


@check(short=False)
def new_conditions(run: Run) -> None:
    """A 0.3.0 peer closes the target of an AuthorizationPolicy that it cannot enforce, and a 0.3.0 reconciler leads only without one."""
    cluster = run.cluster
    epoch = cluster.files.folders["run"] / "epoch"

    def apply(case: edge_conditions.Case | None) -> None:
        cluster.policies = edge_conditions.manifests(case)
        cluster.publish()
        cluster.wait_for_objects()
        run.equal(f"{case or 'no policy'}: wrong statuses", edge_conditions.problems(case, *cluster.nodes), [])
        run.eventually(f"the epoch {'has' if case else 'lacks'} {edge_conditions.MARKER}",
                       lambda: (edge_conditions.MARKER in epoch.read_text()) != bool(case))

    with one_old_peer(run), contextlib.ExitStack() as cleanup:
        for node in cluster.nodes:
            node.netns.sysctl({"ipv4/ip_unprivileged_port_start": edge_conditions.INGRESS_PORT})
            cleanup.callback(node.netns.sysctl, {"ipv4/ip_unprivileged_port_start": 1024})
        cluster.policies = edge_conditions.manifests(None)
        cluster.apply()
        cluster.wait("both peers serve the targets", lambda: edge_conditions.problems(None, *cluster.nodes))
        cases = edge_conditions.cases()
        for case in cases:
            apply(None)
            apply(case)
        old_reconciler_must_not_lead(run, epoch)
        run.equal("the old reconciler runs", cluster.reconciler.running, True)
        run.equal("wrong statuses without a leader", edge_conditions.problems(cases[-1], *cluster.nodes), [])
        restart(cluster.reconciler, cluster.files.program)
        apply(None)
        unmarked = epoch.read_text()
        restart(cluster.reconciler, old_program(cluster))
        run.did("deleted the policy under the new reconciler, and rolled that back again")
        apply(None)
        run.must("the old reconciler leads in a new epoch", epoch.read_text() != unmarked, epoch.read_text().strip())
