"""Routes with restrictions that were new in 0.3.0, and requests to them that every peer must decide alike."""

import base64
import contextlib
import dataclasses
import functools
import hashlib
from collections import Counter
from collections.abc import Iterator

from inpod import client
from inpod.check import Run
from inpod.node import GATEWAY_PORT, Node
from inpod.objects import SERVICE_PORTS
from testkit import objects, polling
from testkit.objects import MESHGATE_API, Object, make

PASSWORD = b"password"
LOGIN = {"authorization": f"Basic {base64.b64encode(b'ann:' + PASSWORD).decode()}"}
USERS = f"ann:{{SHA}}{base64.b64encode(hashlib.sha1(PASSWORD).digest()).decode()}"
BASIC_AUTH = {"basicAuth": {"secretRef": {"name": "users", "key": "staff"}, "userHeader": "X-User"}}
OFFICE_ONLY = {"addresses": {"allow": ["192.0.2.0/24"]}}
# The number of the Gateway `hops` in its address. The Gateway `edge` has 1.
HOPS = 2


@dataclasses.dataclass(frozen=True)
class Probe:
    """A request to the host ROUTE.test, and the status that it must get."""

    route: str
    status: int
    path: str = "/"
    headers: dict[str, str] = dataclasses.field(default_factory=dict)

    def problem(self, node: Node) -> str | None:
        gateway = dataclasses.replace(node.gateway, address=f"127.{node.number}.{HOPS}.1") if self.route == "hops" else node.gateway
        status = client.get(node.netns, gateway, self.path, f"{self.route}.test", self.headers)[0]
        return None if status == self.status else f"{node.name}: {self.route}.test{self.path} got {status}, not {self.status}"


PROBES = [
    Probe("selector", 401),
    Probe("selector", 200, headers=LOGIN),
    Probe("exemption", 403),
    Probe("exemption", 200, "/open"),
    Probe("any-of", 401),
    Probe("any-of", 200, headers=LOGIN),
    Probe("require", 403),
    Probe("auth-up", 200),
    Probe("auth-down", 500),
    Probe("deny", 403, "/admin"),
    Probe("deny", 200, "/admin/health"),
    Probe("hops", 403, headers={"x-forwarded-for": "198.51.100.1, 192.0.2.1"}),
    Probe("hops", 200, headers={"x-forwarded-for": "192.0.2.1, 198.51.100.1"}),
]


def route(name: str) -> Object:
    """It has a backend on each node, so that each peer also serves the other's requests."""
    rule = {"backendRefs": [{"name": service, "port": SERVICE_PORTS["http"]} for service in ("near", "far")]}
    made = objects.route(f"vault/{name}", "hops" if name == "hops" else "edge", [rule], hostnames=[f"{name}.test"])
    made["metadata"]["labels"] = {"route": name}
    return made


def policy(name: str, **spec: object) -> Object:
    target = {} if "targetSelectors" in spec else {"targetRefs": [{"kind": "HTTPRoute", "name": name}]}
    return make(MESHGATE_API, "RoutePolicy", f"vault/{name}", spec={**target, **spec})


def gateway_with_parameters(spec: Object) -> list[Object]:
    """The Gateway `hops`, and its parameters."""
    parameters = {"group": "meshgate.dev", "kind": "GatewayParameters", "name": "hops"}
    return [
        make(MESHGATE_API, "GatewayParameters", "vault/hops", spec=spec),
        objects.gateway("vault/hops", [objects.listener("http", GATEWAY_PORT)], infrastructure={"parametersRef": parameters}),
    ]


def manifests(exempt_path: str) -> list[Object]:
    denied = {"networkAttributes": {"ports": [GATEWAY_PORT]},
              "httpAttributes": {"paths": [{"value": "/admin"}], "notPaths": [{"value": "/admin/health"}]}}
    return [
        *map(route, sorted({probe.route for probe in PROBES})),
        *gateway_with_parameters({"trustedProxies": ["127.0.0.0/8"], "trustedHops": 2}),
        *objects.service("vault/down", 80, "node-1", []),
        make("v1", "Secret", "vault/users", stringData={"staff": USERS}),
        policy("selector", targetSelectors=[{"kind": "HTTPRoute", "matchLabels": {"route": "selector"}}], **BASIC_AUTH),
        policy("exemption", exemptions=[{"paths": [{"value": "/open"}, {"value": exempt_path}]}], **OFFICE_ONLY),
        policy("any-of", anyOf=["addresses", "basicAuth"], **OFFICE_ONLY, **BASIC_AUTH),
        policy("require", require=[{"claim": "sub"}]),
        policy("auth-up", externalAuth={"backendRef": {"name": "near", "port": 80}}),
        policy("auth-down", externalAuth={"backendRef": {"name": "down", "port": 80}}),
        policy("hops", **OFFICE_ONLY),
        make(MESHGATE_API, "AuthorizationPolicy", "vault/deny",
             spec={"action": "DENY", "targetRefs": [{"kind": "Gateway", "name": "edge"}], "rules": [denied]}),
    ]


class Restrictions:
    """Applies the restrictions, and keeps the results of the requests to them."""

    def __init__(self, run: Run) -> None:
        self.run = run
        self.edits = 0
        self.results: list[str | None] = []
        self.edit()

    def edit(self) -> None:
        """Moves an exemption to another path, so that the current leader publishes a changed restriction."""
        cluster = self.run.cluster
        self.edits += 1
        cluster.policies = manifests(f"/{self.edits}")
        cluster.apply()
        probes = [*PROBES, Probe("exemption", 200, f"/{self.edits}"), Probe("exemption", 403, f"/{self.edits - 1}")]
        self.run.eventually("both peers enforce all restrictions, with an edit of one,", lambda: [
            problem for node in cluster.nodes for probe in probes if (problem := probe.problem(node))
        ])

    def send(self, node: Node) -> None:
        for probe in PROBES:
            self.results.append(probe.problem(node))

    @contextlib.contextmanager
    def traffic(self) -> Iterator[None]:
        """Keeps sending every probe to both peers."""
        with contextlib.ExitStack() as stack:
            for node in self.run.cluster.nodes:
                stack.enter_context(polling.repeating(functools.partial(self.send, node), 0.05))
            yield

    def verify(self) -> None:
        self.edit()
        results = [self.results.pop() for _ in range(len(self.results))]
        wrong = Counter(filter(None, results))
        saw = [f"{wrong.total()} of {len(results)} were wrong", *(f"{count} x {problem}" for problem, count in wrong.most_common(8))]
        self.run.must("every request to a restricted route gets its status", results and not wrong, "\n".join(saw))
