"""The Kubernetes objects that the reconciler reads, and the rules that kube-proxy would make of them."""

import dataclasses

from inpod import server
from inpod.client import ROUTED, Protocol, Target
from inpod.node import GATEWAY_PORT, Node
from inpod.pod import FAMILIES, PORTS, Pod
from testkit import objects
from testkit.objects import MESHGATE_API, NETWORKING_API, Object, make

LABEL = "meshgate.dev/mesh"
SERVICE_PORTS: dict[Protocol, int] = {"http": 80, "tcp": 700, "udp": 530}
# Forwarded to the probe port of `vault/near`, and masqueraded.
NODE_PORT = 30081


def namespace(name: str, mode: str | None, labels: Object | None = None) -> Object:
    return make("v1", "Namespace", name, {"labels": {"team": name, **({LABEL: mode} if mode else {}), **(labels or {})}})


def pod(of: Pod) -> Object:
    ports = [{"name": "main", "containerPort": server.TCP}, {"name": "other", "containerPort": server.OTHER_TCP}]
    container = {"name": "app", "ports": ports, "readinessProbe": {"tcpSocket": {"port": server.PROBE}},
                 "securityContext": {"capabilities": of.capabilities}}
    exempt = {"meshgate.dev/plain-ports": f"{server.EXEMPT_TCP},{server.EXEMPT_UDP}/udp"}
    return make(
        "v1", "Pod", of.key, {"labels": of.labels, "annotations": exempt},
        spec={"nodeName": of.node.name, "serviceAccountName": of.name, "containers": [container]},
        status={"phase": "Running", "podIP": of.addresses[0], "podIPs": [{"ip": ip} for ip in of.addresses]},
    )


def network_policy(key: str, spec: Object, audit: bool = False) -> Object:
    metadata = {"annotations": {"meshgate.dev/audit": "true"}} if audit else None
    return make(NETWORKING_API, "NetworkPolicy", key, metadata, spec=spec)


def authorization_policy(target: Pod, allowed: Pod) -> Object:
    source = {"type": "ServiceAccount", "serviceAccount": {"namespace": allowed.namespace, "name": allowed.name}}
    spec = {"targetRefs": [{"kind": "Pod", "selector": {"matchLabels": target.labels}}], "rules": [{"sources": [source]}]}
    return make(MESHGATE_API, "AuthorizationPolicy", target.key, spec=spec)


def gateway(version: int) -> list[Object]:
    """A Gateway with a route to each strict server, and a redirect that shows which version a peer serves."""
    return [
        objects.gateway_class(),
        objects.gateway("vault/edge", [objects.listener("http", GATEWAY_PORT)]),
        objects.route("vault/edge", "edge", [objects.forward("far", SERVICE_PORTS["http"])], hostnames=["app.test"]),
        objects.route("vault/version", "edge", [objects.redirect(f"/{version}")], hostnames=["version.test"]),
    ]


@dataclasses.dataclass
class Service:
    """Has a port for each protocol. A route is attached to the HTTP port."""

    key: str
    number: int
    pods: list[Pod]
    spec: Object

    def at(self, protocol: Protocol, family: int = 4) -> Target:
        return Target(protocol, f"10.96.0.{self.number}" if family == 4 else f"fd00:96::{self.number}", SERVICE_PORTS[protocol])

    def objects(self) -> list[Object]:
        def ports(numbers: dict[Protocol, int]) -> list[Object]:
            return [{"name": name, "port": port, "protocol": transport(name).upper()} for name, port in numbers.items()]

        name, addresses = self.key.split("/")[1], [self.at("tcp", family).address for family in FAMILIES]
        spec = {"clusterIP": addresses[0], "clusterIPs": addresses, "ipFamilies": ["IPv4", "IPv6"]}
        found = [make("v1", "Service", self.key, spec={**spec, "ports": ports(SERVICE_PORTS), **self.spec})]
        for family in FAMILIES:
            endpoints = [
                objects.endpoint(pod.address(family), pod.node.name, targetRef={"kind": "Pod", "namespace": pod.namespace, "name": pod.name})
                for pod in self.pods
            ]
            found.append(objects.endpoint_slice(self.key, ports(PORTS), endpoints, family))
        if self.headless:
            return found
        parent = {"group": "", "kind": "Service", "name": name, "port": SERVICE_PORTS["http"]}
        mark = {"type": "ResponseHeaderModifier", "responseHeaderModifier": {"set": [{"name": ROUTED, "value": "yes"}]}}
        return [*found, objects.route(self.key, [parent], [objects.forward(name, SERVICE_PORTS["http"], filters=[mark])])]

    @property
    def headless(self) -> bool:
        return self.spec.get("clusterIP") == "None"


def transport(protocol: Protocol) -> str:
    return "udp" if protocol == "udp" else "tcp"


def kube_proxy(node: Node, services: list[Service], behind_node_port: Pod) -> str:
    """Sends each Service to its first endpoint, so any balancing that a check sees is meshgate's."""
    def dnat(match: Target, to: Target) -> str:
        ip = "ip6" if ":" in to.address else "ip"
        return f"{ip} daddr {match.address} {transport(to.protocol)} dport {match.port} dnat {ip} to {str(to).split('//')[1]}"

    rules = [
        dnat(service.at(protocol, family), service.pods[0].at(protocol, family))
        for service in services if service.pods and not service.headless for protocol in PORTS for family in FAMILIES
    ]
    for family, address in zip(FAMILIES, node.addresses, strict=True):
        rules.append(dnat(Target("tcp", address, NODE_PORT), behind_node_port.at("tcp", family, server.PROBE)))
    return "\n".join([
        "add table inet kube-proxy",
        "delete table inet kube-proxy",
        "table inet kube-proxy {",
        "chain services { type nat hook prerouting priority dstnat;", *rules, "}",
        "chain node-ports { type nat hook postrouting priority srcnat;",
        f"meta l4proto tcp ct original proto-dst {NODE_PORT} masquerade", "}",
        "}",
    ])
