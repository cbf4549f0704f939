"""NetworkPolicies on a pod network that enforces them. meshgate decides between enrolled pods, and the pod network for all others."""

import concurrent.futures
import dataclasses
import re

from app import responds
from mesh import GATEWAY_API, Lab, Report
from pods import WEB_PORT, Json, Namespace, Pod, wait_for_enrollment
from testkit import objects
from testkit.polling import remaining
from workloads import expose

POLICIES = "/apis/networking.k8s.io/v1"
WEB_PORTS = [{"protocol": protocol, "port": WEB_PORT} for protocol in ("TCP", "UDP")]
# How `web` reports a denial. Any other failure, such as one of kubectl, is none.
DENIAL = re.compile("connection refused|connection reset|no route to host|i/o timeout|deadline exceeded")


@dataclasses.dataclass
class Server:
    pod: Pod
    service_address: str

    def requests(self) -> dict[str, tuple[str, str]]:
        """The arguments of `web` for each way to the pod."""
        address = f"{self.pod.addresses()[0]}:{WEB_PORT}"
        return {"TCP": ("get", f"http://{address}/"), "UDP": ("udp", address), "its Service": ("get", f"http://{self.service_address}/")}


def serve(pod: Pod) -> Server:
    expose(pod, 80, WEB_PORT)
    return Server(pod, pod.namespace.lab.api("GET", f"{pod.namespace.path}/services/{pod.name}")["spec"]["clusterIP"])


def add_gateway(server: Server) -> None:
    space = server.pod.namespace
    path = f"{GATEWAY_API}/namespaces/{space.name}"
    space.lab.api("POST", f"{path}/gateways", objects.gateway("web", [objects.listener("http", 80)]))
    space.lab.api("POST", f"{path}/httproutes", objects.route("web", "web", [objects.forward(server.pod.name)]))


def set_policy(space: Namespace, name: str, selector: Json, **rules: list[Json]) -> None:
    """Creates or replaces a policy. `rules` are `ingress`, `egress` or both, and an empty list denies all."""
    spec = {"podSelector": selector, "policyTypes": [direction.capitalize() for direction in rules], **rules}
    policy = objects.make("networking.k8s.io/v1", "NetworkPolicy", name, spec=spec)
    space.lab.api("PATCH", f"{POLICIES}/namespaces/{space.name}/networkpolicies/{name}?fieldManager=test", policy, "application/apply-patch+yaml")


def selecting(*pods: Pod) -> Json:
    return {"matchExpressions": [{"key": "app", "operator": "In", "values": [pod.name for pod in pods]}]}


def peers(*pods: Pod) -> list[Json]:
    return [{"namespaceSelector": {}, "podSelector": selecting(*pods)}]


def surprises(client: Pod, server: Server, allowed: bool) -> list[str]:
    """Returns the ways from a client to a server that have the wrong outcome."""
    found = []
    for way, words in server.requests().items():
        reached, output = client.run("/web", *words)
        is_expected = reached if allowed else not reached and DENIAL.search(output)
        if not is_expected:
            found.append(f"{client.name} to {server.pod.name} by {way}: {output}")
    return found


def check(report: Report, what: str, server: Server, allowed: list[Pod], denied: list[Pod]) -> None:
    """All outcomes must be right in one round. Rounds are repeated while a new policy takes effect."""
    def one_round() -> list[str]:
        with concurrent.futures.ThreadPoolExecutor() as pool:
            results = pool.map(lambda client: surprises(client, server, client in allowed), allowed + denied)
        return [surprise for result in results for surprise in result]

    wrong = remaining(one_round, 45, 1)
    report.holds(what, not wrong, "".join(f"\n        {surprise}" for surprise in wrong))


def check_gateway(report: Report, what: str, server: Server) -> None:
    """Enters at each node: on the pod's own, and on those that use the tunnel."""
    space = server.pod.namespace
    lab = space.lab
    lab.kubectl("-n", space.name, "wait", "--for=condition=Programmed", "gateway/web", "--timeout=60s")
    port = lab.api("GET", f"{space.path}/services/meshgate-web")["spec"]["ports"][0]["targetPort"]
    failing = remaining(lambda: [node for node, address in lab.nodes.items() if not responds(address, port)], 30, 1)
    report.holds(f"default deny: a Gateway reaches {what} through every node, and its probes pass", not failing and server.pod.is_ready(),
                 f"failing nodes: {failing}; {server.pod.events('Unhealthy')}")


def check_egress(report: Report, client: Pod, enrolled: Server, plain: Server) -> None:
    """The rules name only the real destinations. The ambient mesh needs none for meshgate's own ports."""
    for name, allowed, denied in (("an enrolled", enrolled, plain), ("an unenrolled", plain, enrolled)):
        set_policy(client.namespace, "egress", selecting(client), egress=[{"to": peers(allowed.pod), "ports": WEB_PORTS}])
        check(report, f"egress: an enrolled client reaches {name} pod that its policy names", allowed, [client], [])
        check(report, "egress: it does not reach the other pod", denied, [], [client])
    client.namespace.lab.api("DELETE", f"{POLICIES}/namespaces/{client.namespace.name}/networkpolicies/egress")


def policies(lab: Lab, report: Report) -> None:
    with (Namespace(lab, "policies-server", "permissive") as guarded, Namespace(lab, "policies-enrolled", "permissive") as enrolled,
          Namespace(lab, "policies-outside") as outside):
        far = [enrolled.start("enrolled-far", "node1"), outside.start("outside-far", "node1")]
        near = [enrolled.start("enrolled-near", "node2"), outside.start("outside-near", "node2")]
        server = serve(guarded.start("server", "node2"))
        plain = serve(outside.start("plain-server", "node2"))
        add_gateway(server)
        add_gateway(plain)
        everybody = [pod.wait() for pod in far + near]
        meshed = enrolled.pods()
        wait_for_enrollment(server.pod, *meshed)
        check(report, "no policy: enrolled and unenrolled clients on both nodes reach a permissive pod", server, everybody, [])
        check_egress(report, far[0], server, plain)

        set_policy(guarded, "default-deny", {}, ingress=[], egress=[])
        set_policy(outside, "default-deny", selecting(plain.pod), ingress=[], egress=[])
        check(report, "default deny: no client reaches the permissive pod", server, [], everybody)
        check(report, "default deny: no enrolled client reaches an unenrolled pod", plain, [], meshed)
        check_gateway(report, "the permissive pod", server)
        check_gateway(report, "the unenrolled pod", plain)
        for where, allowed, denied in (("another node", far, near), ("its own node", near, far)):
            set_policy(guarded, "ingress", {}, ingress=[{"from": peers(*allowed), "ports": WEB_PORTS}])
            check(report, f"ingress: a rule admits an enrolled and an unenrolled client on {where}, and no others", server, allowed, denied)

        guarded.label("strict")
        set_policy(guarded, "ingress", {}, ingress=[{"from": peers(*everybody), "ports": WEB_PORTS}])
        check(report, "strict: of the clients that a rule admits, only the enrolled reach the pod", server, meshed, [far[1], near[1]])
        check_gateway(report, "the strict pod", server)
