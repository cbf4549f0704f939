"""Writes a world as Kubernetes objects. Worlds share no object, so one peer can serve many."""

import base64
import hashlib
from collections.abc import Iterator

from feature_pairs.mocks import ISSUER, Mocks
from feature_pairs.model import (ADMIN, DOMAIN, MAIN_PORT, OFFICE, SET_PORT, TCP_PORT, USER, Condition, Level, Method, Policy, Route, Rule,
                                 World)
from testkit import objects
from testkit.objects import GATEWAY_API, INGRESS_CONTROLLER, MESHGATE_API, NETWORKING_API, Object, make
from testkit.peers import node_name

ALL_NAMESPACES = {"namespaces": {"from": "All"}}
GATEWAY = {"kind": "Gateway", "name": "edge"}
LISTENER_SET = {"kind": "ListenerSet", "name": "more"}
ADMINS_ONLY = [{"claim": "role", "values": [ADMIN]}]
STRIP_PREFIX = {"type": "URLRewrite", "urlRewrite": {"path": {"type": "ReplacePrefixMatch", "replacePrefixMatch": "/"}}}
CONDITION_FIELDS = {"port": "ports", "address": "clientAddresses", "host": "hosts", "path": "paths", "method": "methods", "header": "headers"}


def present(**fields: object) -> Object:
    """Leaves out the empty fields."""
    return {name: value for name, value in fields.items() if value}


def service(key: str, port: int, protocol: str = "http") -> Iterator[Object]:
    yield make("v1", "Service", key, spec={"ports": [{"name": "main", "port": 80, "appProtocol": protocol}]})
    yield objects.endpoint_slice(key, [{"name": "main", "port": port}], [objects.endpoint("127.0.0.1", node_name(1))])


def policy_at(world: World, level: Level) -> Object | None:
    return next(({"name": policy.name} for policy in world.policies if policy.level == level), None)


def listener(world: World, port: int) -> Object:
    made = objects.listener(f"port-{port}", port, "TCP" if port == TCP_PORT else "HTTP", allowedRoutes=ALL_NAMESPACES)
    if port == MAIN_PORT and (policy := policy_at(world, Level.LISTENER_FILTER)):
        made["filters"] = {"requests": [{"type": "ExtensionRef", "extensionRef": {"group": "meshgate.dev", "kind": "RoutePolicy", **policy}}]}
    return made


def edge(world: World) -> Iterator[Object]:
    yield make(MESHGATE_API, "GatewayParameters", f"{world.name}/class", spec=present(defaultPolicy=policy_at(world, Level.CLASS_DEFAULT)))
    parameters = {"kind": "GatewayParameters", "name": "class", "namespace": world.name}
    if world.app.kind == "Ingress":
        parameters |= {"apiGroup": "meshgate.dev", "scope": "Namespace"}
        yield make(NETWORKING_API, "IngressClass", world.name, spec={"controller": INGRESS_CONTROLLER, "parameters": parameters})
        return
    yield make(GATEWAY_API, "GatewayClass", world.name,
               spec=objects.gateway_class()["spec"] | {"parametersRef": {"group": "meshgate.dev", **parameters}})
    spec: Object = {"gatewayClassName": world.name}
    if policy := policy_at(world, Level.GATEWAY_DEFAULT):
        yield make(MESHGATE_API, "GatewayParameters", f"{world.name}/edge", spec={"defaultPolicy": policy})
        spec["infrastructure"] = {"parametersRef": {"group": "meshgate.dev", "kind": "GatewayParameters", "name": "edge"}}
    if SET_PORT in world.ports:
        yield make(GATEWAY_API, "ListenerSet", f"{world.name}/more", spec={"parentRef": GATEWAY, "listeners": [listener(world, SET_PORT)]})
        spec["allowedListeners"] = ALL_NAMESPACES
    yield objects.gateway(f"{world.name}/edge", [listener(world, port) for port in world.ports if port != SET_PORT], **spec)


def parent(world: World, port: int) -> Object:
    return {**(LISTENER_SET if port == SET_PORT else GATEWAY), "namespace": world.name, "sectionName": f"port-{port}"}


def route_rule(route: Route, rule: Rule) -> Object:
    match = present(headers=rule.header and [{"name": rule.header, "value": ADMIN}])
    if route.kind == "HTTPRoute":
        match["path"] = {"value": rule.prefix}
    elif rule.prefix != "/":
        match["method"] = {"service": rule.prefix[1:]}
    fields = present(name=rule.name, matches=match and [match], filters=rule.strips_prefix_by == "filter" and [STRIP_PREFIX])
    return objects.forward(rule.service, **fields)


def route_objects(world: World, route: Route) -> Iterator[Object]:
    key = f"{world.route_namespace}/{route.name}"
    if route.kind == "Ingress":
        paths = [{"path": rule.prefix, "pathType": "Prefix", "backend": {"service": {"name": rule.service, "port": {"number": 80}}}}
                 for rule in route.rules]
        yield objects.ingress(key, world.name, rules=[{"host": route.host, "http": {"paths": paths}}])
        return
    yield objects.route(key, [parent(world, port) for port in route.ports], [route_rule(route, rule) for rule in route.rules],
                        route.kind, **present(hostnames=route.host and [route.host]))
    for rule in route.rules:
        if rule.strips_prefix_by == "policy":
            yield make(MESHGATE_API, "RoutePolicy", f"{world.route_namespace}/strip", spec={
                "targetRefs": [{"kind": route.kind, "name": route.name, "sectionName": rule.name}],
                "rewrite": {"regex": f"^{rule.prefix}/(.*)", "to": "/$1"}})


def method_settings(world: World, policy: Policy, method: Method, mocks: Mocks) -> Object:
    if method == "addresses":
        return {"allow": [OFFICE]}
    header = policy.identity_headers[method]
    source = {"from": [{"header": world.credential_headers[method], "prefix": "Bearer "}]}
    claims = present(claimsToHeaders=[{"claim": "role", "header": header}], require=policy.require == "method" and ADMINS_ONLY)
    protocol: Object = {"protocol": "HTTP", "requestHeaders": [world.credential_headers[method]]} if world.seed % 2 else {}
    settings: dict[Method, Object] = {
        "basicAuth": {"secretRef": {"name": "users"}, "userHeader": header},
        "apiKeys": {"secretRefs": [{"name": "keys"}], "clientHeader": header, **(source if "key-as-bearer" in world.features else {})},
        "jwt": {"providers": [{"issuer": ISSUER, "audiences": ["shop"], "jwks": {"inline": mocks.key_set}}], **source, **claims},
        "oidc": {"issuer": ISSUER, "clientID": "shop", "backendRef": {"name": "provider", "port": 80}, "cookieDomain": DOMAIN, **claims},
        "externalAuth": {"backendRef": {"name": "authorizer", "port": 80}, "path": f"/{header}", "responseHeaders": [header], **protocol},
    }
    return settings[method]


def policy_objects(world: World, policy: Policy, mocks: Mocks) -> Iterator[Object]:
    namespace = world.namespace_of(policy)
    app = {"kind": world.app.kind, "name": world.app.name}
    target = {Level.GATEWAY: GATEWAY, Level.LISTENER_SET: LISTENER_SET, Level.LISTENER: {**GATEWAY, "sectionName": f"port-{MAIN_PORT}"},
              Level.ROUTE: app, Level.RULE: {**app, "sectionName": "admin"}}.get(policy.level)
    exemptions = [present(hosts=entry.host and [entry.host], paths=entry.prefix and [{"value": entry.prefix}], methods=entry.methods)
                  for entry in policy.exemptions]
    spec = present(targetRefs=target and [target], anyOf=policy.any_of, exemptions=exemptions, require=policy.require == "policy" and ADMINS_ONLY)
    for method in policy.methods:
        spec[method] = method_settings(world, policy, method, mocks)
    yield make(MESHGATE_API, "RoutePolicy", f"{namespace}/{policy.name}", spec=spec)
    if "basicAuth" in spec:
        lines = [f"{user}:{{SHA}}{base64.b64encode(hashlib.sha1(f'password-{user}'.encode()).digest()).decode()}" for user in (ADMIN, USER)]
        yield make("v1", "Secret", f"{namespace}/users", stringData={"auth": "\n".join(lines)})
    if "apiKeys" in spec:
        yield make("v1", "Secret", f"{namespace}/keys", stringData={user: f"key-{user}" for user in (ADMIN, USER)})
    if "oidc" in spec:
        yield from service(f"{namespace}/provider", mocks.ports["provider"])
    if "externalAuth" in spec:
        yield from service(f"{namespace}/authorizer", mocks.ports["authorizer"])


def authorization_rule(conditions: list[Condition]) -> Object:
    rule: Object = {}
    for condition in conditions:
        name = CONDITION_FIELDS[condition.on]
        values = [present(name=condition.header, value=value) if condition.on in ("path", "header") else value for value in condition.values]
        attributes = rule.setdefault("httpAttributes" if condition.is_http else "networkAttributes", {})
        attributes[f"not{name[0].upper()}{name[1:]}" if condition.negated else name] = values
    return rule


def render(world: World, mocks: Mocks) -> Iterator[Object]:
    yield from edge(world)
    for route in world.routes:
        yield from route_objects(world, route)
    for name in sorted({rule.service for route in world.routes for rule in route.rules}):
        key = f"{world.route_namespace}/{name}"
        yield from service(key, mocks.http2_ports[name], "kubernetes.io/h2c") if world.app.kind == "GRPCRoute" else service(key, mocks.ports[name])
    if TCP_PORT in world.ports:
        yield objects.route(f"{world.route_namespace}/raw", [parent(world, TCP_PORT)], [objects.forward("raw")], "TCPRoute")
        yield from service(f"{world.route_namespace}/raw", mocks.ports["raw"])
    for policy in world.policies:
        yield from policy_objects(world, policy, mocks)
    target = {"kind": "IngressClass", "name": world.name} if world.app.kind == "Ingress" else GATEWAY
    for authorization in world.authorizations:
        yield make(MESHGATE_API, "AuthorizationPolicy", f"{world.name}/{authorization.name}", spec={
            "action": authorization.action, "targetRefs": [target], "rules": list(map(authorization_rule, authorization.rules))})
