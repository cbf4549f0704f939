"""AuthorizationPolicies that 0.3.0 cannot enforce, and a Gateway and an IngressClass as their targets."""

import dataclasses

from inpod import client
from inpod.client import Target
from inpod.node import GATEWAY_PORT, Node
from inpod.objects import SERVICE_PORTS
from inpod.restrictions import HOPS, gateway_with_parameters
from testkit import objects
from testkit.objects import INGRESS_CONTROLLER, MESHGATE_API, NETWORKING_API, Object, make

# The word after the stored epoch while such a policy exists.
MARKER = "needs-edge-conditions"
INGRESS_PORT = 80
# The host and path of each request. A list of statuses has their order.
REQUESTS = [("app.test", "/"), ("admin.test", "/admin")]
OPEN = [200, 200]
ADMIN_CLOSED = [200, 403]
CLOSED = [403, 403]
ADMIN_PATH: Object = {"httpAttributes": {"paths": [{"value": "/admin"}]}}


@dataclasses.dataclass(frozen=True)
class Edge:
    kind: str
    name: str
    # The third byte of its address on each node.
    number: int
    port: int

    def statuses(self, node: Node) -> list[int]:
        target = Target("http", f"127.{node.number}.{self.number}.1", self.port)
        return [client.get(node.netns, target, path, host)[0] for host, path in REQUESTS]


GATEWAY = Edge("Gateway", "hops", HOPS, GATEWAY_PORT)
INGRESS_CLASS = Edge("IngressClass", "public", HOPS + 1, INGRESS_PORT)


@dataclasses.dataclass(frozen=True)
class Case:
    name: str
    target: Edge
    action: str
    rule: Object
    # From a peer that enforces the rule.
    statuses: list[int]
    old_statuses: list[int] = dataclasses.field(default_factory=CLOSED.copy)
    # The rule of a second policy, which is an ALLOW with only conditions that 0.3.0 knows.
    plain_allow: Object | None = None

    def __str__(self) -> str:
        return f"{self.action} {self.name} for the {self.target.kind}{'' if self.plain_allow is None else ', beside a plain ALLOW'}"

    def beside_plain_allow(self) -> Case:
        if self.action == "DENY":
            return dataclasses.replace(self, plain_allow={})
        # ALLOW policies add up, so the old peer still serves what a policy that it can enforce allows.
        return dataclasses.replace(self, plain_allow=ADMIN_PATH, statuses=OPEN, old_statuses=[403, 200] if self.target == GATEWAY else CLOSED)

    def policies(self) -> list[Object]:
        def policy(name: str, action: str, rule: Object) -> Object:
            spec = {"action": action, "targetRefs": [{"kind": self.target.kind, "name": self.target.name}], "rules": [rule]}
            return make(MESHGATE_API, "AuthorizationPolicy", f"vault/{name}", spec=spec)

        return [policy("new", self.action, self.rule), *([] if self.plain_allow is None else [policy("plain", "ALLOW", self.plain_allow)])]


def cases() -> list[Case]:
    """Each has only one thing that 0.3.0 lacks, apart from an IngressClass as its target."""
    ports = {"networkAttributes": {"ports": [GATEWAY_PORT, INGRESS_PORT]}}
    alone = [case for edge in (GATEWAY, INGRESS_CLASS) for case in (
        Case("with hosts", edge, "ALLOW", {"httpAttributes": {"hosts": ["app.test"]}}, ADMIN_CLOSED),
        Case("with hosts", edge, "DENY", {**ports, "httpAttributes": {"hosts": ["admin.test"]}}, ADMIN_CLOSED),
        Case("with notHosts", edge, "DENY", {**ports, "httpAttributes": {"notHosts": ["app.test"]}}, ADMIN_CLOSED),
        Case("with clientAddresses", edge, "ALLOW", {"networkAttributes": {"clientAddresses": ["127.0.0.0/8"]}}, OPEN),
        Case("with clientAddresses", edge, "DENY",
             {**ADMIN_PATH, "networkAttributes": {"ports": [edge.port], "clientAddresses": ["127.0.0.0/8"]}}, ADMIN_CLOSED),
        Case("with notClientAddresses", edge, "DENY",
             {**ADMIN_PATH, "networkAttributes": {"ports": [edge.port], "notClientAddresses": ["192.0.2.0/24"]}}, ADMIN_CLOSED),
        Case("without ports", edge, "DENY", ADMIN_PATH, ADMIN_CLOSED),
    )]
    alone += [
        Case("with notPaths", INGRESS_CLASS, "ALLOW", {"httpAttributes": {"notPaths": [{"value": "/admin"}]}}, ADMIN_CLOSED),
        Case("with ports", INGRESS_CLASS, "DENY", ports | ADMIN_PATH, ADMIN_CLOSED),
    ]
    return [*alone, *(case.beside_plain_allow() for case in alone)]


def manifests(case: Case | None) -> list[Object]:
    parameters = {"apiGroup": "meshgate.dev", "kind": "GatewayParameters", "name": "public", "namespace": "vault", "scope": "Namespace"}
    backend = {"service": {"name": "far", "port": {"number": SERVICE_PORTS["http"]}}}
    # One request matches the rule, and the other gets the default backend.
    rule = {"host": "admin.test", "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}
    return [
        *gateway_with_parameters({}),
        objects.route("vault/hops", GATEWAY.name, [objects.forward("far", SERVICE_PORTS["http"])]),
        make(MESHGATE_API, "GatewayParameters", "vault/public", spec={}),
        make(NETWORKING_API, "IngressClass", INGRESS_CLASS.name, spec={"controller": INGRESS_CONTROLLER, "parameters": parameters}),
        objects.ingress("vault/public", INGRESS_CLASS.name, rules=[rule], defaultBackend=backend),
        *(case.policies() if case else []),
    ]


def problems(case: Case | None, old: Node, new: Node) -> list[str]:
    """The old peer must close the policy's target, the new one must enforce the policy, and both must serve all else."""
    found = [f"{node.name} does not serve the Gateway edge" for node in (old, new) if client.get(node.netns, node.gateway, "/")[0] != 200]
    for edge in (GATEWAY, INGRESS_CLASS):
        expected = [case.old_statuses, case.statuses] if case and case.target == edge else [OPEN, OPEN]
        if (statuses := [edge.statuses(old), edge.statuses(new)]) != expected:
            found.append(f"the {edge.kind} has {statuses} on the old and the new peer, not {expected}")
    return found
