"""NetworkPolicies, AuthorizationPolicies and strict mode."""

import contextlib
import dataclasses
import itertools
from collections.abc import Callable

from inpod import client, objects, server
from inpod.check import TRANSPORTS, Call, Run, check, direct, in_parallel
from inpod.client import Target
from inpod.pod import FAMILIES, Pod
from testkit.objects import Object

SERVERS = {"matchExpressions": [{"key": "app", "operator": "In", "values": ["near", "far"]}]}
CLIENTS = {"matchLabels": {"app": "client"}}
VAULT = {"matchLabels": {"team": "vault"}}


@dataclasses.dataclass
class Case:
    """A NetworkPolicy in the namespace `open`."""

    name: str
    spec: Object
    allows: Callable[[Call], bool]


def ingress(*rules: Object) -> Object:
    return {"podSelector": SERVERS, "policyTypes": ["Ingress"], "ingress": rules}


def egress(*rules: Object) -> Object:
    return {"podSelector": CLIENTS, "policyTypes": ["Egress"], "egress": rules}


def only(pod: Pod) -> list[Object]:
    return [{"ipBlock": {"cidr": f"{address}/{bits}"}} for address, bits in zip(pod.addresses, (32, 128), strict=True)]


def pod_port(call: Call) -> int:
    return call.target.port if call.target.address in call.server.addresses else call.server.at(call.target.protocol).port


def cases(run: Run) -> list[Case]:
    own, other, far = run.pods["open/client"], run.pods["vault/client"], run.pods["open/far"]
    all_but_own = [{"ipBlock": {"cidr": "10.244.0.0/16", "except": [f"{own.addresses[0]}/32"]}}]
    udp = [{"protocol": "UDP", "port": server.UDP}]
    return [
        Case("no ingress", ingress(), lambda call: False),
        Case("pod selector", ingress({"from": [{"podSelector": CLIENTS}]}), lambda call: call.source is own),
        Case("namespace selector", ingress({"from": [{"namespaceSelector": VAULT}]}), lambda call: call.source.namespace == "vault"),
        Case("both selectors", ingress({"from": [{"namespaceSelector": VAULT, "podSelector": CLIENTS}]}), lambda call: call.source is other),
        Case("port", ingress({"ports": [{"port": server.TCP}]}), lambda call: pod_port(call) == server.TCP),
        Case("named port", ingress({"ports": [{"port": "other"}]}), lambda call: pod_port(call) == server.OTHER_TCP),
        Case("port range, TCP only", ingress({"ports": [{"port": 5000, "endPort": 7500}]}), lambda call: call.target.protocol == "tcp"),
        Case("UDP port", ingress({"ports": udp}), lambda call: pod_port(call) == server.UDP),
        Case("ipBlock with except", ingress({"from": all_but_own}), lambda call: call.source is not own and "." in call.target.address),
        Case("no egress", egress(), lambda call: call.source is not own),
        Case("egress to a pod's UDP port", egress({"to": [{"podSelector": {"matchLabels": far.labels}}], "ports": udp}),
             lambda call: call.source is not own or (call.server is far and pod_port(call) == server.UDP)),
        Case("egress to an ipBlock", egress({"to": only(far)}), lambda call: call.source is not own or call.server is far),
    ]


def matrix(run: Run) -> list[Call]:
    calls = []
    for source in (run.pods[key] for key in ("open/client", "vault/client", "vault/far")):
        for pod in (run.pods["open/near"], run.pods["open/far"]):
            service = run.cluster.services[pod.key]
            targets = [service.at("http", 4), service.at("tcp", 6), service.at("udp", 4), pod.at("tcp", 4), pod.at("udp", 6)]
            targets += [pod.at("tcp", 6, server.OTHER_TCP), pod.at("udp", 4, server.OTHER_UDP)]
            calls += [Call(source, target, pod) for target in targets]
    return calls


def reachability(run: Run, name: str, allows: Callable[[Call], bool]) -> None:
    calls = matrix(run)
    found = in_parallel(lambda call: run.problems([call], "encrypted" if allows(call) else "refused"), calls)
    wrong = [problem for problems in found for problem in problems]
    allowed = sum(map(allows, calls))
    saw = f"{len(wrong)} wrong" + "".join(f"\n{problem}" for problem in wrong[:8])
    run.must(f"{name}: {allowed} calls are allowed and {len(calls) - allowed} denied", not wrong, saw)


def enforce(run: Run, *policies: Object) -> None:
    run.cluster.policies = list(policies)
    run.cluster.apply()


@check()
def network_policy(run: Run) -> None:
    """A reachability matrix of NetworkPolicies."""
    run.did("called open/near and open/far from three pods, by Service and address, on five ports, under each policy")
    reachability(run, "no policy", lambda call: True)
    for case in cases(run):
        enforce(run, objects.network_policy("open/test", case.spec))
        reachability(run, case.name, case.allows)


@check()
def authorization(run: Run) -> None:
    """An AuthorizationPolicy covers every way to a pod."""
    allowed = run.pods["vault/client"]
    enforce(run, *(objects.authorization_policy(run.pods[key], allowed) for key in ("open/near", "open/far")))
    run.did("allowed only the service account of vault/client to call open/near and open/far")
    reachability(run, "by service account", lambda call: call.source is allowed)


@check()
def counters(run: Run) -> None:
    """Connections and their bytes are counted by source and destination workload."""
    source, server = run.pods["open/client"], run.pods["open/far"]

    def counted(name: str) -> float:
        return source.node.metric(f"meshgate_workload_{name}_total", f'source="{source}"', f'destination="{server}"', 'path="tunnel"')

    connections, moved, calls = counted("connections"), counted("bytes"), direct(source, server)
    run.expect(f"{source} calls {server}", calls, "encrypted")
    run.equal("counted connections and flows", counted("connections") - connections, len(calls))
    run.eventually("their bytes are counted", lambda: counted("bytes") <= moved)


@check()
def denials(run: Run) -> None:
    """Each denied connection and routed request is counted once, by source and destination workload."""
    source, allowed = run.pods["open/client"], run.pods["vault/client"]
    servers = [run.pods["open/near"], run.pods["open/far"]]

    def counted(pod: Pod) -> float:
        labels = (f'source="{source}"', f'destination="{pod}"')
        return sum(node.metric("meshgate_workload_denials_total", *labels) for node in run.cluster.nodes)

    enforce(run, *(objects.authorization_policy(pod, allowed) for pod in servers))
    run.did("allowed only the service account of vault/client to call open/near and open/far")
    for pod, protocol in itertools.product(servers, ("http", "tcp")):
        before, calls = counted(pod), [call for call in run.ways(source, pod) if call.target.protocol == protocol]
        found = in_parallel(lambda call: client.call(source.netns, call.target, run.timeout).error, calls)
        run.must(f"{protocol.upper()} to {pod} is denied", all(found), found)
        run.equal("counted denials", counted(pod) - before, len(calls))


@check()
def revocation(run: Run) -> None:
    """A new policy ends the open connections and flows that it denies, and no others."""
    denied, allowed = run.pods["open/client"], run.pods["vault/client"]
    servers = [run.pods["open/near"], run.pods["open/far"]]
    policies = {
        "an ingress policy": [objects.network_policy("open/test", ingress({"from": [{"namespaceSelector": VAULT}]}))],
        "an egress policy": [objects.network_policy("open/test", egress())],
        "an AuthorizationPolicy": [objects.authorization_policy(pod, allowed) for pod in servers],
    }
    for name, items in policies.items():
        enforce(run)
        with run.held([call for pod in servers for call in direct(denied, pod)]) as ending:
            with run.held([call for pod in servers for call in direct(allowed, pod)]) as staying:
                enforce(run, *items)
                run.did(f"added {name} under open connections and flows")
                run.eventually("those of open/client end", ending.working, 5)
                run.equal("those of vault/client that fail", staying.failing(), [])


@check()
def revoked_response(run: Run) -> None:
    """A new policy ends the routed responses that it denies, and no others."""
    denied, allowed = run.pods["open/client"], run.pods["vault/client"]
    servers = [run.pods["open/near"], run.pods["open/far"]]
    targets = [run.cluster.services[pod.key].at("http") for pod in servers]
    with contextlib.ExitStack() as stack:
        staying, ending = (
            [stack.enter_context(client.endless(source.netns, to, run.timeout)) for to in targets] for source in (allowed, denied)
        )
        enforce(run, *(objects.authorization_policy(pod, allowed) for pod in servers))
        run.did("added an AuthorizationPolicy under open responses of open/near and open/far")
        run.eventually("those to open/client end", lambda: sum(map(client.is_open, ending)), 5)
        run.equal("those to vault/client are open", [*map(client.is_open, staying)], [True, True])


@check()
def audit(run: Run) -> None:
    """A policy in audit mode denies nothing, and counts and logs what it would deny."""
    def counted() -> float:
        return sum(node.metric("meshgate_workload_audit_denials_total") for node in run.cluster.nodes)

    enforce(run, objects.network_policy("open/test", ingress({"from": [{"namespaceSelector": VAULT}]}), audit=True))
    run.did("added a NetworkPolicy in audit mode that allows only the namespace vault")
    before = counted()
    run.expect("calls that it allows", run.ways(run.pods["vault/client"], run.pods["open/far"]), "encrypted")
    run.equal("audited denials", counted() - before, 0)
    for name in ("open/far", "open/near"):
        before, calls = counted(), run.ways(run.pods["open/client"], run.pods[name])
        run.expect(f"calls to {name} that it would deny", calls, "encrypted")
        run.equal("audited denials", counted() - before, len(calls))
        logged = run.pods["open/client"].node.peer.log.read_text().splitlines()
        run.equal("it is logged", any("audit mode would deny" in line and name in line for line in logged), True)


@check()
def helper_ports(run: Run) -> None:
    """The helper listens on no network port of its node."""
    for node in run.cluster.nodes:
        listeners = node.netns.run("ss", "-Hlntup")
        found = [f"pid={process.proc.name}," in listeners for process in (node.peer, node.helper)]
        run.equal(f"the peer and the helper of node {node.number} listen", found, [True, False])


@check()
def strict(run: Run) -> None:
    """A strict pod refuses plain text, except on exempt ports and from its node's probes."""
    outsider, near, far = run.pods["legacy/client"], run.pods["vault/near"], run.pods["vault/far"]
    run.did("called strict pods from outside the mesh")
    run.expect("all ways", run.ways(outsider, far) + run.ways(outsider, near), "refused")
    run.expect("from the internet", direct(run.cluster.internet, far), "refused")
    run.expect("exempt ports", direct(outsider, far, server.EXEMPT_TCP, server.EXEMPT_UDP), "plain")
    run.expect("the probe port", [Call(outsider, pod.at("tcp", f, server.PROBE), pod) for pod in (near, far) for f in FAMILIES], "refused")
    run.expect("exempt ports from an enrolled pod", direct(run.pods["open/client"], far, server.EXEMPT_TCP, server.EXEMPT_UDP), "encrypted")

    def from_node(index: int, port: int) -> list[str]:
        replies = [client.call(run.cluster.nodes[index].netns, near.at("tcp", family, port), run.timeout) for family in FAMILIES]
        return [reply.error or reply.server for reply in replies]

    refused = ["ConnectionRefusedError"] * 2
    run.equal("a probe from the pod's node", from_node(0, server.PROBE), [near.key] * 2)
    run.equal("another port from the pod's node", from_node(0, server.TCP), refused)
    run.equal("a probe from another node", from_node(1, server.PROBE), refused)
    node_port = [Target("tcp", address, objects.NODE_PORT) for address in near.node.addresses]
    run.expect("a masqueraded NodePort to the probe port", [Call(run.pods["legacy/far"], to, near) for to in node_port], "refused")
    near.labels[objects.LABEL] = "permissive"
    run.cluster.apply()
    run.did("labeled the pod behind the NodePort permissive")
    run.eventually("it is reached from its node's address", lambda: [
        str(reply) for reply in (client.call(run.pods["legacy/far"].netns, to, run.timeout) for to in node_port)
        if reply.client not in near.node.routers
    ])


@check()
def unknown_port(run: Run) -> None:
    """A strict pod sends no plain text to a Service port that kube-proxy has and the peer does not."""
    source, far = run.pods["vault/client"], run.pods["open/far"]
    service = run.cluster.add_service("open/changed", [far], ports=[{"name": "http", "port": objects.SERVICE_PORTS["http"]}])
    run.cluster.apply()
    run.did("published a Service of open/far without two of the ports that kube-proxy forwards")
    targets = [service.at(kind, family) for kind in TRANSPORTS for family in FAMILIES]
    run.expect("from a permissive pod", [Call(run.pods["open/client"], to, far) for to in targets], "plain")
    run.expect("from a strict pod", [Call(source, to, far) for to in targets], "refused")
    run.equal("its plain packets", run.wire.sent_by({*source.addresses}), [])


@check()
def gateway(run: Run) -> None:
    """A Gateway reaches a strict pod."""
    for node in run.cluster.nodes:
        run.did(f"sent 8 requests for vault/far to the Gateway on {node.name}")
        replies = [client.call(node.netns, node.gateway, run.timeout) for _ in range(8)]
        run.equal("the pod responds", {reply.error or reply.server for reply in replies}, {"vault/far"})
        run.equal("interfaces with plain text", sorted({name for reply in replies for name in run.wire.interfaces_with(reply.marker)}), [])
