"""Generates what meshgate serves."""

from collections.abc import Iterator

from rows.tokens import AUDIENCE, ISSUER, Token
from rows.workload import (
    BACKEND_PORT,
    GRPC_PORT,
    GRPC_SERVICE,
    HOST,
    PORT,
    PREFIXES,
    PUBLIC_PREFIX,
    REQUEST_CHANGE,
    RESPONSE_CHANGE,
    REWRITTEN_PREFIX,
    HeaderChange,
    Workload,
    host_name,
)
from testkit import objects
from testkit.objects import Object
from testkit.peers import node_name
from testkit.tls import Certificate

# The Services behind the further routes, and the endpoints of each, as in bench/kubernetes.
SERVICES = 2000
ENDPOINTS = 10
POLICIES_PER_NAMESPACE = 10
# The paths that the policies of `authorization` refuse.
DENIED_AT_GATEWAY = "/admin"
DENIED_AT_POD = "/metrics"


def route(name: str, backend: str, host: str) -> Object:
    """An HTTPRoute that sends everything for a host to one Service."""
    return objects.route(f"bench/{name}", "web", [objects.forward(backend, BACKEND_PORT)], hostnames=[host])


def route_policy(name: str, **spec: object) -> Object:
    """A RoutePolicy for the HTTPRoute of this name."""
    return objects.make(objects.MESHGATE_API, "RoutePolicy", f"bench/{name}", spec={"targetRefs": [{"kind": "HTTPRoute", "name": name}], **spec})


def jwt_policy(name: str, token: Token) -> Object:
    """Makes the HTTPRoute of this name require a JWT from the token's issuer."""
    return route_policy(name, jwt={"providers": [{"issuer": ISSUER, "audiences": [AUDIENCE], "jwks": {"inline": token.jwks}}]})


def filtered_rule() -> Object:
    """A rule that changes the headers of both messages and rewrites its prefix."""
    def modifier(change: HeaderChange) -> Object:
        return {"set": [{"name": change.name, "value": change.value}], "remove": [change.removed]}

    filters = [{"type": "RequestHeaderModifier", "requestHeaderModifier": modifier(REQUEST_CHANGE)},
               {"type": "ResponseHeaderModifier", "responseHeaderModifier": modifier(RESPONSE_CHANGE)},
               {"type": "URLRewrite", "urlRewrite": {"path": {"type": "ReplacePrefixMatch", "replacePrefixMatch": REWRITTEN_PREFIX}}}]
    return objects.with_prefix(PUBLIC_PREFIX, objects.forward("backend", BACKEND_PORT, filters=filters))


def ingress(workload: Workload) -> Iterator[Object]:
    """An IngressClass, and an Ingress without annotations that sends everything for the host to the backend."""
    path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "backend", "port": {"number": BACKEND_PORT}}}}
    spec: Object = {"controller": objects.INGRESS_CONTROLLER}
    if workload.replaces_ingress_nginx:
        yield objects.make("v1", "ConfigMap", "bench/controller", data={})
        yield objects.make(objects.MESHGATE_API, "GatewayParameters", "bench/class", spec={"ingress": {"configMap": {"name": "controller"}}})
        spec["parameters"] = {"apiGroup": "meshgate.dev", "kind": "GatewayParameters", "scope": "Namespace", "namespace": "bench", "name": "class"}
    yield objects.make(objects.NETWORKING_API, "IngressClass", "meshgate", spec=spec)
    tls = [{"hosts": [HOST], "secretName": "tls"}] if workload.listener == "HTTPS" else []
    yield objects.ingress("bench/all", "meshgate", rules=[{"host": HOST, "http": {"paths": [path]}}], tls=tls)


def unrelated_policy(index: int) -> Object:
    """An ALLOW, a DENY for a header or a NetworkPolicy, in one of many other namespaces."""
    name = f"team{index // POLICIES_PER_NAMESPACE}/p{index}"
    pods = {"matchLabels": {"app": f"app{index}"}}
    allow = {"rules": [{"sources": [{"type": "ServiceAccount", "serviceAccount": {"name": "web"}}]}]}
    deny = {"action": "DENY", "rules": [{"networkAttributes": {"ports": [BACKEND_PORT]},
                                         "httpAttributes": {"headers": [{"name": "x-debug", "present": True}]}}]}
    if index % 3 == 2:
        return objects.make("networking.k8s.io/v1", "NetworkPolicy", name, spec={"podSelector": pods})
    spec = {"targetRefs": [{"kind": "Pod", "selector": pods}], **(deny if index % 3 else allow)}
    return objects.make(objects.MESHGATE_API, "AuthorizationPolicy", name, spec=spec)


def authorization(workload: Workload, node: int, backend: str) -> Iterator[Object]:
    """The backend's Pod, an ALLOW for it, and a DENY for the Gateway. Both policies examine every request."""
    labels = {"app": "backend"}
    yield objects.make("v1", "Pod", "bench/backend", {"labels": labels}, spec={"nodeName": node_name(node), "serviceAccountName": "backend"},
                       status={"phase": "Running", "podIP": backend, "podIPs": [{"ip": backend}]})
    allowed = {"sources": [{"type": "Gateway", "gateway": {"name": "web"}}],
               "httpAttributes": {"methods": ["GET", "POST"], "notPaths": [{"value": DENIED_AT_POD}]}}
    yield objects.make(objects.MESHGATE_API, "AuthorizationPolicy", "bench/pod",
                       spec={"targetRefs": [{"kind": "Pod", "selector": {"matchLabels": labels}}], "rules": [allowed]})
    denied: list[Object] = [{"httpAttributes": {"paths": [{"value": DENIED_AT_GATEWAY}]}}]
    if workload.authorization == "headers":
        denied.append({"httpAttributes": {"headers": [{"name": "x-debug", "present": True}]}})
    yield objects.make(objects.MESHGATE_API, "AuthorizationPolicy", "bench/gateway",
                       spec={"action": "DENY", "targetRefs": [{"kind": "Gateway", "name": "web"}], "rules": denied})


def generate(workload: Workload, node: int, backend: str, certificate: Certificate) -> Iterator[Object]:
    """A Gateway and its routes to the backend's address, which counts as being on the given node."""
    yield from objects.service("bench/backend", GRPC_PORT if workload.is_grpc else BACKEND_PORT, node_name(node), [backend])
    if workload.listener == "HTTPS":
        yield objects.tls_secret("bench/tls", certificate)
    if workload.is_ingress:
        yield from ingress(workload)
        return
    yield objects.gateway_class()
    yield objects.gateway("bench/web", [objects.listener("web", PORT, workload.listener)])
    rule = objects.forward("backend", BACKEND_PORT)
    if workload.listener == "TCP":
        yield objects.route("bench/all", "web", [rule], "TCPRoute")
    elif workload.is_grpc:
        calls = objects.forward("backend", GRPC_PORT, matches=[{"method": {"service": GRPC_SERVICE}}])
        yield objects.route("bench/all", "web", [calls], "GRPCRoute", hostnames=[HOST])
    elif workload.has_filters:
        yield objects.route("bench/all", "web", [filtered_rule()], hostnames=[HOST])
    elif not workload.hosts:
        yield route("all", "backend", HOST)
    if workload.authorization:
        yield from authorization(workload, node, backend)
    if workload.token:
        yield jwt_policy("all", workload.token)
    for index in range(workload.hosts):
        rules = [objects.with_prefix(prefix, rule) for prefix in PREFIXES]
        yield objects.route(f"bench/r{index}", "web", rules, hostnames=[host_name(index)])
    for index in range(min(SERVICES, workload.routes)):
        pods = range(index * ENDPOINTS, (index + 1) * ENDPOINTS)
        addresses = [f"127.{node}.{2 + pod // 250}.{1 + pod % 250}" for pod in pods]
        yield from objects.service(f"bench/s{index}", BACKEND_PORT, node_name(node), addresses)
    for index in range(workload.routes):
        yield route(f"r{index}", f"s{index % SERVICES}", host_name(index))
    yield from map(unrelated_policy, range(workload.policies))
