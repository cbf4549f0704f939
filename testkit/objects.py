"""Builds Kubernetes objects. A key is `namespace/name`, or only a name."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from testkit.tls import Certificate

Object = dict[str, Any]
GATEWAY_API = "gateway.networking.k8s.io/v1"
MESHGATE_API = "meshgate.dev/v1alpha1"
NETWORKING_API = "networking.k8s.io/v1"
INGRESS_CONTROLLER = "meshgate.dev/ingress-controller"


def make(version: str, kind: str, key: str, metadata: Object | None = None, **fields: object) -> Object:
    namespace, _, name = key.rpartition("/")
    names = {"name": name, **({"namespace": namespace} if namespace else {})}
    return {"apiVersion": version, "kind": kind, "metadata": names | (metadata or {}), **fields}


def gateway_class() -> Object:
    return make(GATEWAY_API, "GatewayClass", "meshgate", spec={"controllerName": "meshgate.dev/gateway-controller"})


def listener(name: str, port: int, protocol: str = "HTTP", secret: str = "tls", **fields: object) -> Object:
    """With HTTPS, it takes its certificate from the Secret."""
    tls = {"tls": {"certificateRefs": [{"name": secret}]}} if protocol == "HTTPS" else {}
    return {"name": name, "port": port, "protocol": protocol, **tls, **fields}


def gateway(key: str, listeners: list[Object], **spec: object) -> Object:
    return make(GATEWAY_API, "Gateway", key, spec={"gatewayClassName": "meshgate", "listeners": listeners, **spec})


def route(key: str, parents: str | list[Object], rules: list[Object], kind: str = "HTTPRoute", **spec: object) -> Object:
    """`parents` is the name of a Gateway, or a list of references."""
    references = [{"name": parents}] if isinstance(parents, str) else parents
    return make(GATEWAY_API, kind, key, spec={"parentRefs": references, "rules": rules, **spec})


def forward(service: str, port: int = 80, **fields: object) -> Object:
    """A rule that sends everything to a Service."""
    return {"backendRefs": [{"name": service, "port": port}], **fields}


def redirect(path: str) -> Object:
    """A rule that redirects. It needs no backend, and the path shows which version of a route a peer serves."""
    return {"filters": [{"type": "RequestRedirect", "requestRedirect": {"path": {"type": "ReplaceFullPath", "replaceFullPath": path}}}]}


def with_prefix(prefix: str, rule: Object) -> Object:
    """Limits a rule to a path prefix."""
    return {"matches": [{"path": {"type": "PathPrefix", "value": prefix}}], **rule}


def endpoint(address: str, node: str, **fields: object) -> Object:
    return {"addresses": [address], "nodeName": node, "conditions": {"ready": True}, **fields}


def endpoint_slice(service: str, ports: list[Object], endpoints: list[Object], family: int = 4) -> Object:
    """The slice of one address family, for the Service with this key."""
    labels = {"kubernetes.io/service-name": service.rpartition("/")[2]}
    return make("discovery.k8s.io/v1", "EndpointSlice", f"{service}-{family}", {"labels": labels},
                addressType=f"IPv{family}", ports=ports, endpoints=endpoints)


def service(key: str, port: int, node: str, addresses: Iterable[str]) -> list[Object]:
    """A Service with one port, and its endpoints on one node."""
    ports = [{"name": "main", "port": port}]
    endpoints = [endpoint(address, node) for address in addresses]
    return [make("v1", "Service", key, spec={"ports": ports}), endpoint_slice(key, ports, endpoints)]


def tls_secret(key: str, certificate: Certificate) -> Object:
    pair = {"tls.crt": certificate.chain.read_text(), "tls.key": certificate.key.read_text()}
    return make("v1", "Secret", key, type="kubernetes.io/tls", stringData=pair)


def ingress(key: str, class_name: str | None, annotations: Object | None = None, **spec: object) -> Object:
    named = {"ingressClassName": class_name} if class_name else {}
    return make(NETWORKING_API, "Ingress", key, {"annotations": annotations or {}}, spec={**spec, **named})
