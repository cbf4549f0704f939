"""NetworkPolicies, AuthorizationPolicies and strict mode."""

import contextlib
import dataclasses
import itertools
from collections.abc import Callable

from inpod import client, objects, server
from inpod.check import TRANSPORTS, Call, Run, check, direct, in_parallel
from inpod.client import Target
from inpod.pod import FAMILIES, Pod
from testkit.objects import MESHGATE_API, Object, forward, make, route, with_prefix

SERVERS = {"matchExpressions": [{"key": "app", "operator": "In", "values": ["near", "far"]}]}
CLIENTS = {"matchLabels": {"app": "client"}}
VAULT = {"matchLabels": {"team": "vault"}}
# The kernel chooses source ports from 32768 upwards.
UNUSED_PORTS = itertools.count(29000)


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
    found = in_parallel(lambda call: run.problems([call], "encrypted" if allows(call) else "denied"), calls)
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


def new_flows(source: Pod, server: Pod) -> list[Call]:
    """Calls from unused ports. A datagram from the port of an earlier call continues that call's flow, and is not counted again."""
    return [Call(source, dataclasses.replace(call.target, source_port=next(UNUSED_PORTS)), server) for call in direct(source, server)]


@check()
def counters(run: Run) -> None:
    """Connections and their bytes are counted by source and destination workload."""
    source, server = run.pods["open/client"], run.pods["open/far"]

    def counted(name: str) -> float:
        return source.node.metric(f"meshgate_workload_{name}_total", f'source="{source}"', f'destination="{server}"', 'path="tunnel"')

    connections, moved, calls = counted("connections"), counted("bytes"), new_flows(source, server)
    run.expect(f"{source} calls {server}", calls, "encrypted")
    run.equal("counted connections and flows", counted("connections") - connections, len(calls))
    run.eventually("their bytes are counted", lambda: counted("bytes") <= moved)

    outsider = run.pods["legacy/far"]

    def plain(name: str) -> float:
        return source.node.metric(f"meshgate_workload_{name}_total", f'source="{source}"', 'path="plain"')

    connections = plain("connections")
    moved = plain("bytes")
    calls = new_flows(source, outsider)
    run.expect(f"{source} calls {outsider}", calls, "plain")
    # The peer passes a packet before it counts it.
    run.cluster.wait("they are counted", lambda: plain("connections") - connections < len(calls))
    run.equal("counted connections and flows", plain("connections") - connections, len(calls))
    run.equal("counted bytes, which stay in the kernel", plain("bytes") - moved, 0)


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
        run.equal("it is logged with the policy", any("audit mode would deny" in line and name in line and "open/test" in line for line in logged), True)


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
def service_restriction(run: Run) -> None:
    """The restriction of a Service's route holds at its pod's address, under a client's own route, and for open connections."""
    far, source = run.pods["vault/far"], run.pods["open/client"]
    service = run.cluster.services[far.key]
    to_pod = [Call(source, far.at("http", family), far) for family in FAMILIES]
    parent = {"group": "", "kind": "Service", "namespace": "vault", "name": "far", "port": objects.SERVICE_PORTS["http"]}
    own_route = route("open/own", [parent], [{"backendRefs": [parent]}])

    def restrict(allowed: Pod, *more: Object) -> None:
        spec = {"targetRefs": [{"kind": "HTTPRoute", "name": "far"}], "addresses": {"allow": list(allowed.addresses)}}
        run.cluster.policies = [make(MESHGATE_API, "RoutePolicy", far.key, spec=spec), *more]
        run.cluster.apply()

    def status(pod: Pod) -> int:
        return client.get(pod.netns, service.at("http"), "/")[0]

    with contextlib.ExitStack() as stack:
        opened = [stack.enter_context(run.open(source, call.target)) for call in to_pod]
        run.equal("errors at the pod's address at first", {one.call().error for one in opened}, {""})
        restrict(run.pods["vault/client"], own_route)
        run.did("allowed only vault/client on the Service's route, and gave open/client a route of its own")
        run.eventually("open connections to the pod's address end", lambda: [str(one.to) for one in opened if not one.call().error], 5)
    run.equal("statuses of the allowed and of the other client", [status(run.pods["vault/client"]), status(source)], [200, 403])
    run.expect("to the pod's address", to_pod, "refused")
    run.expect("to the pod's other ports", direct(source, far), "encrypted")
    restrict(source, own_route)
    run.equal("the status under its own route once it is allowed", status(source), 200)
    restrict(source, objects.authorization_policy(far, source))
    run.equal("errors at the pod's address of a client that an AuthorizationPolicy names",
              {client.call(source.netns, call.target, run.timeout).error for call in to_pod}, {""})


@check()
def unlisted_pod(run: Run) -> None:
    """The restriction of a Service's route holds at the address of a pod that no EndpointSlice lists yet."""
    far, source = run.pods["vault/far"], run.pods["open/client"]
    port = {"name": "http", "port": objects.SERVICE_PORTS["http"], "targetPort": far.at("http", 4).port}
    run.cluster.add_service("vault/early", [], selector=far.labels, ports=[port])
    spec = {"targetRefs": [{"kind": "HTTPRoute", "name": "early"}], "addresses": {"allow": ["192.0.2.1"]}}
    run.cluster.policies = [make(MESHGATE_API, "RoutePolicy", "vault/early", spec=spec)]
    run.cluster.apply()
    run.expect("to the pod's address", [Call(source, far.at("http", family), far) for family in FAMILIES], "refused")
    run.expect("to the pod's other ports", direct(source, far), "encrypted")


@check()
def shared_pods(run: Run) -> None:
    """Two Services of the same pods each admit their valid clients, and a client's route cannot skip a rewrite."""
    far, source = run.pods["vault/far"], run.pods["open/client"]
    services = [run.cluster.services[far.key], run.cluster.add_service("vault/second", [far])]
    keys = make("v1", "Secret", "vault/keys", stringData={"till": "0123456789abcdef0123"})
    port = objects.SERVICE_PORTS["http"]
    parent = {"group": "", "kind": "Service", "namespace": "vault", "name": "far", "port": port}

    def policy(name: str) -> Object:
        spec = {"targetRefs": [{"kind": "HTTPRoute", "name": name}], "apiKeys": {"secretRefs": [{"name": "keys"}]}}
        return make(MESHGATE_API, "RoutePolicy", f"vault/{name}", spec=spec)

    def status(to: Target, path: str, headers: str = "") -> str:
        with client.connect(source.netns, to, run.timeout) as stream:
            stream.sendall(f"GET {path} HTTP/1.1\r\nhost: app.test\r\n{headers}\r\n".encode())
            return stream.recv(4096).split()[1].decode()

    run.cluster.policies = [keys, policy("far"), policy("second")]
    run.cluster.apply()
    for headers, expected in (("", "401"), ("x-api-key: 0123456789abcdef0123\r\n", "200")):
        run.equal(f"statuses {'with' if headers else 'without'} the key", {status(one.at("http"), "/", headers) for one in services}, {expected})

    def rewriting(name: str, to: str) -> Object:
        rewrite = {"type": "URLRewrite", "urlRewrite": {"path": {"type": "ReplacePrefixMatch", "replacePrefixMatch": to}}}
        return route(f"vault/{name}", [parent], [with_prefix(f"/{name}", forward("far", port, filters=[rewrite]))])

    own_route = route("open/own", [parent], [{"backendRefs": [parent]}])
    run.cluster.policies = [keys, policy("private"), rewriting("private", "/admin"), rewriting("admin", "/public"), own_route]
    run.cluster.apply()
    run.equal("the status of a path that only a protected rule leads to", status(services[0].at("http"), "/admin"), "403")
    spec = {"targetRefs": [{"kind": "HTTPRoute", "name": "admin"}], "rewrite": {"to": "/public"}}
    by_policy = [route("vault/admin", [parent], [with_prefix("/admin", forward("far", port))]), make(MESHGATE_API, "RoutePolicy", "vault/admin", spec=spec)]
    run.cluster.policies = [keys, policy("private"), rewriting("private", "/admin"), *by_policy, own_route]
    run.cluster.apply()
    run.equal("the same if a policy has the open rule's rewrite", status(services[0].at("http"), "/admin"), "403")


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
