"""Generated ClusterNetworkPolicies, for which the pod network's verdicts before enrollment are the expected ones after it.

Three things are never generated:

- Equal priorities, which have no defined order.
- `networks`, which match no pod in Cilium.
- A Baseline `Accept` or `Pass` beside NetworkPolicies. The API skips that tier for a pod that a NetworkPolicy selects, but Cilium 1.20 does not.
"""

import concurrent.futures
import contextlib
import itertools
import json
import random
import time
from collections.abc import Iterator

from dialing import Attempt, dial, listed
from mesh import MERGE, Lab, Report, until
from pods import WEB_IMAGE, WEB_PORT, Json, Namespace, Pod, accepts, pod_object, wait_for_enrollment
from testkit import objects
from testkit.polling import poll

SEEDS = range(20)
CLUSTER_API = "policy.networking.k8s.io/v1alpha2"
TEAM_LABEL = "meshgate-lab.test/team"
TEAMS = ("red", "green", "blue")
# Each team has one pod of each name, on this node.
APPS = {"front": "node1", "back": "node2"}
PORTS = (WEB_PORT, WEB_PORT + 1)
PORT_NAME = "second"
# Neither the pod network nor meshgate reports when a policy is in force.
SETTLE_SECONDS = 3

# The outcome of each connection, by its description.
Verdicts = dict[str, str]


def namespace_of(team: str) -> str:
    return f"generated-{team}"


def pod_selector(chance: random.Random) -> Json:
    app = chance.choice(list(APPS))
    selectors: list[Json] = [{}, {"matchLabels": {"app": app}}, {"matchExpressions": [{"key": "app", "operator": "NotIn", "values": [app]}]}]
    return chance.choice(selectors)


def namespace_selector(chance: random.Random) -> Json:
    """Selects none but the teams' namespaces."""
    selectors: list[Json] = [
        {"matchLabels": {TEAM_LABEL: chance.choice(TEAMS)}},
        {"matchLabels": {"kubernetes.io/metadata.name": namespace_of(chance.choice(TEAMS))}},
        {"matchExpressions": [{"key": TEAM_LABEL, "operator": "In", "values": chance.sample(TEAMS, 2)}]},
        {"matchExpressions": [{"key": TEAM_LABEL, "operator": "Exists"}]},
    ]
    return chance.choice(selectors)


def selection(chance: random.Random) -> Json:
    """A subject or a peer."""
    if chance.random() < 0.5:
        return {"namespaces": namespace_selector(chance)}
    return {"pods": {"namespaceSelector": namespace_selector(chance), "podSelector": pod_selector(chance)}}


def protocol(chance: random.Random) -> Json:
    port = chance.choice(PORTS)
    name = chance.choice(("tcp", "udp"))
    protocols: list[Json] = [
        {name: {"destinationPort": {"number": port}}},
        {name: {"destinationPort": {"range": {"start": port, "end": port + 10}}}},
        {name: {"destinationPort": {"range": {"start": port - 10, "end": port}}}},
        {"destinationNamedPort": PORT_NAME},
    ]
    return chance.choice(protocols)


def rule(chance: random.Random, peers_field: str) -> Json:
    protocols = [protocol(chance) for _ in range(chance.randint(0, 2))]
    peers = [selection(chance) for _ in range(chance.randint(1, 2))]
    return {"action": chance.choice(("Accept", "Deny", "Deny", "Pass")), peers_field: peers, **({"protocols": protocols} if protocols else {})}


def cluster_policy(chance: random.Random, name: str, priority: int) -> Json:
    directions = chance.sample([("ingress", "from"), ("egress", "to")], chance.randint(1, 2))
    rules = {direction: [rule(chance, peers_field) for _ in range(chance.randint(1, 3))] for direction, peers_field in directions}
    spec = {"tier": chance.choice(("Admin", "Baseline")), "priority": priority, "subject": selection(chance), **rules}
    return objects.make(CLUSTER_API, "ClusterNetworkPolicy", name, spec=spec)


def network_policy(chance: random.Random, team: str) -> Json:
    direction, peers_field = chance.choice([("ingress", "from"), ("egress", "to")])
    peer = {"namespaceSelector": namespace_selector(chance), "podSelector": pod_selector(chance)}
    spec = {"podSelector": pod_selector(chance), "policyTypes": [direction.capitalize()], direction: [{peers_field: [peer]}]}
    return objects.make(objects.NETWORKING_API, "NetworkPolicy", f"{namespace_of(team)}/generated", spec=spec)


def generate(seed: int) -> list[Json]:
    """Odd seeds also get NetworkPolicies."""
    chance = random.Random(seed)
    priorities = chance.sample(range(1001), chance.randint(2, 5))
    policies = [cluster_policy(chance, f"generated-{index}", priority) for index, priority in enumerate(priorities)]
    if seed % 2 == 0:
        return policies
    baselines = [policy["spec"] for policy in policies if policy["spec"]["tier"] == "Baseline"]
    for declared in (it for spec in baselines for it in spec.get("ingress", []) + spec.get("egress", [])):
        declared["action"] = "Deny"
    return policies + [network_policy(chance, team) for team in chance.sample(TEAMS, 2)]


@contextlib.contextmanager
def applied(lab: Lab, policies: list[Json]) -> Iterator[None]:
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": policies})
    try:
        lab.kubectl("apply", "-f", "-", text=text)
        time.sleep(SETTLE_SECONDS)
        yield
    finally:
        lab.kubectl("delete", "--ignore-not-found", "-f", "-", text=text)


def start_server(space: Namespace, app: str) -> Pod:
    server = pod_object(app, APPS[app], {"args": ["serve"]})
    server["spec"]["containers"].append({"name": "second", "image": WEB_IMAGE, "imagePullPolicy": "Never", "args": ["serve", f":{PORTS[1]}"],
                                         "ports": [{"name": PORT_NAME, "containerPort": PORTS[1]}]})
    server["metadata"]["annotations"] = {"kubectl.kubernetes.io/default-container": "main"}
    space.lab.api("POST", f"{space.path}/pods", server)
    return Pod(space, app)


def measure(pods: list[Pod]) -> Verdicts:
    """Connects every pod to both ports of every other, by TCP and UDP."""
    def title(pod: Pod) -> str:
        return f"{pod.namespace.name}/{pod.name}"

    def from_client(client: Pod) -> Verdicts:
        attempts = [Attempt(f"{title(client)} to {server} at {port}/{scheme}", f"{scheme}4://{address}:{port}?timeout=2s")
                    for (server, address), port, scheme in itertools.product(addresses.items(), PORTS, ("tcp", "udp")) if server != title(client)]
        return {result.attempt.kind: result.outcome for result in dial(client, [attempts])}

    addresses = {title(pod): pod.addresses()[0] for pod in pods}
    with concurrent.futures.ThreadPoolExecutor(len(pods)) as pool:
        return {connection: outcome for verdicts in pool.map(from_client, pods) for connection, outcome in verdicts.items()}


def steady_verdicts(pods: list[Pod]) -> Verdicts:
    history = [measure(pods)]

    def is_repeated() -> bool:
        history.append(measure(pods))
        return history[-1] == history[-2]

    until("two rounds have the same verdicts", is_repeated, 60)
    return history[-1]


def differences(expected: Verdicts, found: Verdicts, may_refuse: bool) -> list[str]:
    """meshgate refuses what a NetworkPolicy denies, where the pod network drops it."""
    return [f"{connection}: {outcome} before, {found[connection]} after" for connection, outcome in sorted(expected.items())
            if found[connection] != outcome and not (may_refuse and (outcome, found[connection]) == ("timeout", "refused"))]


def compare(lab: Lab, report: Report, pods: list[Pod], seed: int, expected: Verdicts) -> None:
    policies = generate(seed)
    may_refuse = any(policy["kind"] == "NetworkPolicy" for policy in policies)
    with applied(lab, policies):
        wrong = poll(lambda: differences(expected, measure(pods), may_refuse), 10, until=lambda found: not found)
        is_enrolled = all(pod.has_rules() for pod in pods)
    denied = sum(outcome != "connected" for outcome in expected.values())
    report.holds(f"seed {seed}: {len(policies)} policies deny {denied} of {len(expected)} connections, and {len(wrong)} verdicts change",
                 is_enrolled and not wrong, f"{listed(wrong)}\n        {json.dumps(policies)}" if is_enrolled else "a pod has left the mesh")


def cluster_policies(lab: Lab, report: Report) -> None:
    with contextlib.ExitStack() as stack:
        spaces = [stack.enter_context(Namespace(lab, namespace_of(team))) for team in TEAMS]
        for team, space in zip(TEAMS, spaces, strict=True):
            lab.api("PATCH", space.path, {"metadata": {"labels": {TEAM_LABEL: team}}}, MERGE)
        pods = [start_server(space, app) for space in spaces for app in APPS]
        for pod in pods:
            pod.wait()
        until("all pods reach each other", lambda: set(measure(pods).values()) == {"connected"}, 60)
        expected = {}
        for seed in SEEDS:
            with applied(lab, generate(seed)):
                expected[seed] = steady_verdicts(pods)
        outcomes = {outcome for verdicts in expected.values() for outcome in verdicts.values()}
        report.holds("before enrollment, the pod network allows some connections and drops the others", outcomes == {"connected", "timeout"}, str(outcomes))
        # A namespace must be able to join while such policies exist.
        with applied(lab, generate(SEEDS[0])):
            for space in spaces:
                space.label("strict")
            wait_for_enrollment(*pods)
        until("all pods refuse plain text", lambda: not any(accepts(pod.addresses()[0], timeout=0.5) for pod in pods), 60)
        for seed in SEEDS:
            compare(lab, report, pods, seed, expected[seed])
