"""The Kubernetes objects that the reconciler reads, and the rules that kube-proxy would make of them."""

import dataclasses
from typing import Any

from inpod import server
from inpod.client import ROUTED, Protocol, Target
from inpod.node import GATEWAY_PORT, Node
from inpod.pod import FAMILIES, PORTS, Pod

Object = dict[str, Any]
LABEL = "meshgate.dev/mesh"
GATEWAY_API = "gateway.networking.k8s.io/v1"
SERVICE_PORTS: dict[Protocol, int] = {"http": 80, "tcp": 700, "udp": 530}
# Forwarded to the probe port of `vault/near`, and masqueraded.
NODE_PORT = 30081


def make(version: str, kind: str, key: str, metadata: Object | None = None, **fields: object) -> Object:
    namespace, _, name = key.rpartition("/")
    names = {"name": name, **({"namespace": namespace} if namespace else {})}
    return {"apiVersion": version, "kind": kind, "metadata": names | (metadata or {}), **fields}


def namespace(name: str, mode: str | None) -> Object:
    return make("v1", "Namespace", name, {"labels": {"team": name, **({LABEL: mode} if mode else {})}})


def pod(of: Pod) -> Object:
    ports = [{"name": "main", "containerPort": server.TCP}, {"name": "other", "containerPort": server.OTHER_TCP}]
    container = {"name": "app", "ports": ports, "readinessProbe": {"tcpSocket": {"port": server.PROBE}}}
    exempt = {"meshgate.dev/plain-ports": f"{server.EXEMPT_TCP},{server.EXEMPT_UDP}/udp"}
    return make(
        "v1", "Pod", of.key, {"labels": of.labels, "annotations": exempt},
        spec={"nodeName": of.node.name, "serviceAccountName": of.name, "containers": [container]},
        status={"phase": "Running", "podIP": of.addresses[0], "podIPs": [{"ip": ip} for ip in of.addresses]},
    )


def network_policy(key: str, spec: Object, audit: bool = False) -> Object:
    metadata = {"annotations": {"meshgate.dev/audit": "true"}} if audit else None
    return make("networking.k8s.io/v1", "NetworkPolicy", key, metadata, spec=spec)


def authorization_policy(target: Pod, allowed: Pod) -> Object:
    source = {"type": "ServiceAccount", "serviceAccount": {"namespace": allowed.namespace, "name": allowed.name}}
    spec = {"targetRefs": [{"kind": "Pod", "selector": {"matchLabels": target.labels}}], "rules": [{"sources": [source]}]}
    return make("meshgate.dev/v1alpha1", "AuthorizationPolicy", target.key, spec=spec)


def gateway(version: int) -> list[Object]:
    """A Gateway with a route to each strict server, and a redirect that shows which version a peer serves."""
    def route(name: str, host: str, rules: list[Object]) -> Object:
        spec = {"parentRefs": [{"name": "edge"}], "hostnames": [host], "rules": rules}
        return make(GATEWAY_API, "HTTPRoute", f"vault/{name}", spec=spec)

    redirect = {"path": {"type": "ReplaceFullPath", "replaceFullPath": f"/{version}"}}
    listener = {"name": "http", "port": GATEWAY_PORT, "protocol": "HTTP"}
    return [
        make(GATEWAY_API, "GatewayClass", "meshgate", spec={"controllerName": "meshgate.dev/gateway-controller"}),
        make(GATEWAY_API, "Gateway", "vault/edge", spec={"gatewayClassName": "meshgate", "listeners": [listener]}),
        route("edge", "app.test", [{"backendRefs": [{"name": "far", "port": SERVICE_PORTS["http"]}]}]),
        route("version", "version.test", [{"filters": [{"type": "RequestRedirect", "requestRedirect": redirect}]}]),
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
                {"addresses": [pod.address(family)], "nodeName": pod.node.name, "conditions": {"ready": True},
                 "targetRef": {"kind": "Pod", "namespace": pod.namespace, "name": pod.name}}
                for pod in self.pods
            ]
            found.append(make(
                "discovery.k8s.io/v1", "EndpointSlice", f"{self.key}-{family}", {"labels": {"kubernetes.io/service-name": name}},
                addressType=f"IPv{family}", ports=ports(PORTS), endpoints=endpoints,
            ))
        if self.headless:
            return found
        backend = {"name": name, "port": SERVICE_PORTS["http"]}
        mark = {"type": "ResponseHeaderModifier", "responseHeaderModifier": {"set": [{"name": ROUTED, "value": "yes"}]}}
        route = {"parentRefs": [{"group": "", "kind": "Service", **backend}], "rules": [{"filters": [mark], "backendRefs": [backend]}]}
        return [*found, make(GATEWAY_API, "HTTPRoute", self.key, spec=route)]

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
