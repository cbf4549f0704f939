"""A test application behind a Gateway or an Ingress, and the load balancer in front of them."""

import contextlib
import http.client
import ipaddress
import pathlib
from collections.abc import Iterator
from typing import Any

from mesh import GATEWAY_API, Client, Lab, until
from testkit import metrics

CONFORMANCE = pathlib.Path(__file__).resolve().parent.parent
HTTP_PORT, TCP_PORT = 80, 81
# The suffix of the load balancer's hostnames (go/lab/balancer/mode.go).
HOSTNAME_SUFFIX = ".lb.test"

Json = dict[str, Any]


@contextlib.contextmanager
def balancer(lab: Lab, mode: str) -> Iterator[None]:
    """Switches the load balancer to a mode, and back at the end."""
    before = lab.cluster("balancer")
    lab.cluster("balancer", mode)
    try:
        yield
    finally:
        lab.cluster("balancer", before)


def load_image(lab: Lab, programs: pathlib.Path, *options: object) -> None:
    """Packs the programs of a folder with these options of `conformance/image`, and loads the image on every node."""
    lab.cluster("load", lab.run(CONFORMANCE / "image", "--meshgate", programs / "meshgate", "--meshctl", programs / "meshctl", *options))


def resolve(address: str) -> str:
    """Returns the IP address behind an address in a status, which may be one of the load balancer's hostnames."""
    if address.endswith(HOSTNAME_SUFFIX):
        return str(ipaddress.ip_address(bytes.fromhex(address.removesuffix(HOSTNAME_SUFFIX))))
    return address


def responds(address: str, port: int = HTTP_PORT, host: str = "web.test", begins: bytes = b"web on ") -> bool:
    """Whether a request on a new connection gets a body that begins like this. The default is that of a pod."""
    with contextlib.closing(Client(resolve(address), port, timeout=3)) as client:
        try:
            status, _, body = client.send("GET", "/", None, {"Host": host})
        except (OSError, http.client.HTTPException):
            return False
    return status == 200 and body.startswith(begins)


def metric(lab: Lab, node: str, name: str, *labels: str) -> float:
    """Sums a metric's series with these labels, on the gateway that holds the node's ports."""
    return metrics.total(metrics.scrape(lab.nodes[node]), name, *labels)


def receiving_nodes(lab: Lab, address: str) -> set[str]:
    """Opens some connections to an address and returns the nodes that accepted any. Other traffic must be absent."""

    def accepted() -> dict[str, float]:
        return {node: metric(lab, node, "meshgate_connections_accepted_total") for node in lab.nodes}

    before = accepted()
    if not all(responds(address) for _ in range(2 * len(lab.nodes))):
        return set()
    return {node for node, count in accepted().items() if count > before[node]}


class App:
    """manifests/app.yaml and further files of that folder, in a namespace of their own."""

    def __init__(self, lab: Lab, namespace: str, *manifests: str) -> None:
        self.lab, self.namespace, self.manifests = lab, namespace, manifests

    def __enter__(self) -> App:
        self.remove()
        self.lab.cluster("load", self.lab.images / "web.tar")
        self.lab.kubectl("create", "namespace", self.namespace)
        self.apply("app.yaml", *self.manifests)
        self.kubectl("rollout", "status", "deployment/web", "--timeout=180s")
        return self

    def __exit__(self, *_: object) -> None:
        self.remove()

    def remove(self) -> None:
        self.lab.kubectl("delete", "namespace", self.namespace, "--ignore-not-found", "--timeout=180s")

    def kubectl(self, *words: object, text: str | None = None) -> str:
        return self.lab.kubectl("-n", self.namespace, *words, text=text)

    def apply(self, *manifests: str) -> None:
        self.kubectl("apply", *(f"--filename={CONFORMANCE / 'manifests' / name}" for name in manifests))

    def gateway_status(self) -> Json:
        return self.lab.api("GET", f"{GATEWAY_API}/namespaces/{self.namespace}/gateways/web").get("status", {})

    def programmed(self) -> Json:
        """The Gateway's condition Programmed."""
        return condition(self.gateway_status(), "Programmed")

    def gateway_addresses(self) -> list[Json]:
        return self.gateway_status().get("addresses", [])

    def ingress_addresses(self) -> list[Json]:
        ingress = self.lab.api("GET", f"/apis/networking.k8s.io/v1/namespaces/{self.namespace}/ingresses/web")
        return ingress["status"]["loadBalancer"].get("ingress", [])

    def service(self) -> Json:
        """The Service that meshgate made for the Gateway."""
        return self.lab.api("GET", f"/api/v1/namespaces/{self.namespace}/services/meshgate-web")

    def node_port(self, port: int) -> int:
        """The port at which every node serves a listener of the Gateway."""
        return next(entry["targetPort"] for entry in self.service()["spec"]["ports"] if entry["port"] == port)

    def address(self) -> str:
        """Waits until the Gateway is programmed and serves both ports, and returns its address."""
        until("the Gateway is programmed", lambda: self.programmed().get("status") == "True" and self.gateway_addresses(), 120, 0.5)
        address = self.gateway_addresses()[0]["value"]
        until(f"the Gateway responds at {address}", lambda: responds(address) and responds(address, TCP_PORT), 90, 0.5)
        return address

    def wait_for_all_nodes(self, address: str) -> None:
        """Waits until a polling load balancer uses every node."""
        until("the load balancer uses every node", lambda: receiving_nodes(self.lab, address) == set(self.lab.nodes), 90, 2)


def condition(status: Json, kind: str) -> Json:
    """Returns the condition of a type, or an empty one."""
    return next((entry for entry in status.get("conditions", []) if entry["type"] == kind), {})
