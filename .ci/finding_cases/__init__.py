"""Manifests that provoke the errors of docs/reference/findings.md, all at once. Each object is named for its fault."""

from pathlib import Path

from testkit.objects import (
    GATEWAY_API,
    INGRESS_CONTROLLER,
    MESHGATE_API,
    NETWORKING_API,
    Object,
    forward,
    gateway,
    gateway_class,
    ingress,
    listener,
    make,
    route,
    service,
    tls_secret,
)
from testkit.tls import self_signed

EXPERIMENTAL_API = "gateway.networking.x-k8s.io/v1alpha1"
HTTP = listener("http", 8080)
ABSENT = {"namespace": "default", "name": "absent"}
# Why no file in a source folder causes these errors.
NOT_FROM_FILES = {
    "MG0202": "the reader rejects a repeated listener name first, with MG0013",
    "MG0216": "needs a peer of an older version",
    "MG0218": "the key generation is not part of the source",
    "MG0222": "only a cluster has node ports",
    **dict.fromkeys(["MG0220", "MG0221", "MG0225"], "directory mode ignores requested addresses, with MG0224"),
    "MG0372": "only a cluster has the policies of a pod network",
    "MG0502": "the folder itself must be unreadable",
    "MG0503": "the leader must fail to sign or store",
    "MG0508": "the issuer's Secret comes from the API server",
    "MG0511": "a CA rotation must stall",
}
# Files can cause these, but not in the time of this test.
TOO_LARGE = {"MG0505": "needs 200,000 resources or 128 MiB in one namespace"}


def healthy() -> list[Object]:
    return [gateway_class(), gateway("web", [HTTP]), *service("web", 80, "node-1", ["127.1.0.11"])]


def http_route(name: str, rule: Object | None = None) -> Object:
    return route(name, "web", [rule or forward("web")], hostnames=[f"{name}.example"])


def single_objects() -> list[Object]:
    backend, endpoints = service("with-pod", 80, "node-1", ["127.1.0.13"])
    endpoints["endpoints"][0]["targetRef"] = {"kind": "Pod", "name": "in-slice"}
    return [
        backend,
        endpoints,
        *service("no-endpoints", 80, "node-1", []),
        *(http_route(name, forward(name)) for name in ("with-pod", "no-endpoints", "lost")),
        make(GATEWAY_API, "GatewayClass", "of-others", spec={"controllerName": "example.com/other"}),
    ]


def parameters(name: str, **spec: object) -> Object:
    return make(MESHGATE_API, "GatewayParameters", name, spec=spec)


def with_parameters(name: str) -> Object:
    return gateway(name, [HTTP], infrastructure={"parametersRef": {"group": "meshgate.dev", "kind": "GatewayParameters", "name": name}})


def documents(folder: Path) -> list[Object]:
    mismatched = tls_secret("mismatched", self_signed(folder, "a.example", "a"))
    mismatched["stringData"]["tls.key"] = self_signed(folder, "b.example", "b").key.read_text()
    foreign = {"targetRefs": [{"group": "gateway.networking.k8s.io", "kind": "HTTPRoute", "name": "foreign"}], "basicAuth": {}}
    return [
        make("meshgate.dev/v9", "RoutePolicy", "version"),
        {"apiVersion": "v1", "metadata": {"name": "no-kind"}},
        make("v1", "Service", "large", {"annotations": {"a": "a" * 2_000_000}}),
        http_route("type", {"backendRefs": "web"}),
        http_route("required", {"backendRefs": [{"port": 80}]}),
        http_route("value", forward("web", 70000)),
        http_route("unknown-field", forward("web", filtres=[])),
        gateway("repeated", [HTTP, listener("http", 8081)]),
        gateway("empty", []),
        make("v1", "Secret", "not-pem", type="kubernetes.io/tls", stringData={"tls.crt": "a", "tls.key": "b"}),
        mismatched,
        tls_secret("tls", self_signed(folder, "tls.example")),
        make("v1", "Secret", "ca", stringData={"ca.crt": mismatched["stringData"]["tls.crt"]}),
        http_route("foreign"),
        make("gateway.envoyproxy.io/v1alpha1", "SecurityPolicy", "foreign", spec=foreign),
        make("v1", "Namespace", "labels", {"labels": {"meshgate.dev/http": "maybe", "meshgate.dev/mesh": "maybe"}}),
        make("v1", "Pod", "host-network", {"labels": {"meshgate.dev/mesh": "strict"}},
             spec={"hostNetwork": True, "nodeName": "node-1"}, status={"podIP": "127.1.0.12", "phase": "Running"}),
    ]


def gateways() -> list[Object]:
    def https(name: str, **tls: object) -> Object:
        return gateway(name, [HTTP, listener("https", 8443, "HTTPS", tls=tls)])

    def clients(name: str, **reference: object) -> Object:
        validation = {"caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": "absent", **reference}]}
        return gateway(name, [listener("https", 8443, "HTTPS")], tls={"frontend": {"default": {"validation": validation}}})

    def listener_set(name: str, parent: str) -> Object:
        return make(GATEWAY_API, "ListenerSet", name, spec={"parentRef": {"name": parent}, "listeners": [HTTP]})

    return [
        https("no-secret", certificateRefs=[ABSENT]),
        https("secret-kind", certificateRefs=[{"kind": "Vault", "name": "tls"}]),
        https("secret-grant", certificateRefs=[{"namespace": "other", "name": "tls"}]),
        https("no-certificate", options={"example.com/a": "b"}),
        https("tls-version", certificateRefs=[{"name": "tls"}], options={"meshgate.dev/min-tls-version": "1.0"}),
        clients("no-ca"),
        clients("ca-kind", kind="Vault"),
        clients("ca-grant", namespace="other"),
        gateway("protocol", [listener("sctp", 8080, "SCTP")]),
        gateway("shared-port", [HTTP, listener("tcp", 8080, "TCP")]),
        gateway("route-kind", [HTTP | {"allowedRoutes": {"kinds": [{"kind": "UDPRoute"}]}}]),
        gateway("sets", [HTTP], allowedListeners={"namespaces": {"from": "Same"}}),
        listener_set("same-port", "sets"),
        listener_set("not-allowed", "web"),
        with_parameters("no-parameters"),
        with_parameters("no-node"),
        parameters("no-node", nodeSelector={"matchLabels": {"edge": "yes"}}),
    ]


def routes() -> list[Object]:
    def backend(name: str, **reference: object) -> Object:
        return http_route(name, {"backendRefs": [{"name": name, "port": 80, **reference}]})

    def external(name: str, **spec: object) -> list[Object]:
        spec = {"type": "ExternalHostname", "externalHostname": {"hostname": "a.example"}, "port": {"number": 80}, **spec}
        reference = {"group": "gateway.networking.x-k8s.io", "kind": "XBackend", "name": name}
        return [make(EXPERIMENTAL_API, "XBackend", name, spec=spec), http_route(name, {"backendRefs": [reference]})]

    rules = [forward("web")]
    return [
        backend("no-service"),
        http_route("no-port", forward("web", 81)),
        backend("backend-grant", namespace="other"),
        backend("backend-kind", kind="Bucket"),
        make("inference.networking.k8s.io/v1", "InferencePool", "no-picker", spec={
            "selector": {"matchLabels": {"app": "llm"}}, "targetPorts": [{"number": 8000}], "endpointPickerRef": {"name": "absent", "port": {"number": 9002}},
        }),
        backend("no-picker", group="inference.networking.k8s.io", kind="InferencePool"),
        backend("external-name"),
        make("v1", "Service", "external-name", spec={"type": "ExternalName", "externalName": "a.example", "ports": [{"port": 80}]}),
        backend("app-protocol"),
        make("v1", "Service", "app-protocol", spec={"ports": [{"port": 80, "appProtocol": "https"}]}),
        route("no-section", [{"name": "web", "sectionName": "absent"}], rules),
        route("other/not-allowed", [{"name": "web", "namespace": "default"}], rules),
        gateway("one-host", [HTTP | {"hostname": "a.example"}]),
        route("other-host", "one-host", rules, hostnames=["b.example"]),
        http_route("regex", forward("web", matches=[{"path": {"type": "RegularExpression", "value": "/(?=a)"}}])),
        http_route("filter", forward("web", filters=[{"type": "ExtensionRef", "extensionRef": {"group": "a.example", "kind": "A", "name": "a"}}])),
        http_route("both"),
        route("both", "web", rules, "GRPCRoute", hostnames=["both.example"]),
        route("service-parent", [{"group": "", "kind": "Service", "name": "external-name"}], rules),
        *external("outside"),
        *external("unsupported", protocol="MCP"),
    ]


def policies() -> list[Object]:
    def guarded(name: str, **spec: object) -> list[Object]:
        return [http_route(name), make(MESHGATE_API, "RoutePolicy", name, spec={"targetRefs": [{"kind": "HTTPRoute", "name": name}], **spec})]

    def backend_tls(name: str, target: str, kind: str = "Service", roots: str = "System") -> Object:
        validation = {"hostname": "a.example", "wellKnownCACertificates": roots}
        return make(GATEWAY_API, "BackendTLSPolicy", name, spec={"targetRefs": [{"group": "", "kind": kind, "name": target}], "validation": validation})

    def traffic(name: str, target: str) -> Object:
        spec = {"targetRefs": [{"group": "", "kind": "Service", "name": target}], "retryConstraint": {"budget": {"percent": 10}}}
        return make(EXPERIMENTAL_API, "XBackendTrafficPolicy", name, spec=spec)

    def provider(**fields: object) -> Object:
        return {"providers": [{"issuer": "https://127.1.0.11", "audiences": ["a"], **fields}]}

    missing = {"type": "ExtensionRef", "extensionRef": {"group": "meshgate.dev", "kind": "RoutePolicy", "name": "absent"}}
    return [
        make("v1", "Service", "secure", spec={"ports": [{"port": 80}]}),
        backend_tls("first", "secure"),
        backend_tls("second", "secure"),
        backend_tls("target-kind", "secure", kind="Pod"),
        backend_tls("roots", "secure", roots="example.com/other"),
        backend_tls("no-target", "absent"),
        traffic("first", "web"),
        traffic("second", "web"),
        traffic("no-target", "absent"),
        make(MESHGATE_API, "AuthorizationPolicy", "no-target", spec={"targetRefs": [{"kind": "Gateway", "name": "absent"}], "rules": []}),
        http_route("no-policy", forward("web", filters=[missing])),
        *guarded("no-target", targetRefs=[{"kind": "HTTPRoute", "name": "absent"}], maxBodySize=1),
        *guarded("invalid", addresses={"allow": ["nowhere"]}),
        *guarded("no-passwords", basicAuth={"secretRef": {"name": "absent"}}),
        *guarded("no-users", basicAuth={"secretRef": {"name": "no-users"}}),
        make("v1", "Secret", "no-users", stringData={"auth": "damaged"}),
        *guarded("provider-address", jwt=provider()),
        *guarded("provider-down", jwt=provider(backendRef={"name": "web", "port": 80})),
    ]


def ingress_class(name: str, **settings: object) -> list[Object]:
    reference = {"apiGroup": "meshgate.dev", "kind": "GatewayParameters", "name": name, "namespace": "default", "scope": "Namespace"}
    spec = {"controller": INGRESS_CONTROLLER, "parameters": reference}
    return [make(NETWORKING_API, "IngressClass", name, spec=spec), parameters(name, ingress=settings)]


def annotated(key: str, annotations: Object, host: str = "", paths: int = 1, backend: str = "web", class_name: str = "plain") -> Object:
    target = {"service": {"name": backend, "port": {"number": 80}}}
    listed = [{"path": f"/{key}/{index}", "pathType": "Prefix", "backend": target} for index in range(paths)]
    prefixed = {f"nginx.ingress.kubernetes.io/{name}": value for name, value in annotations.items()}
    return ingress(key, class_name, prefixed, rules=[{"host": f"{host or key}.example", "http": {"paths": listed}}])


def ingresses() -> list[Object]:
    labels = {"labels": {"app.kubernetes.io/name": "ingress-nginx", "app.kubernetes.io/component": "controller"}}
    return [
        *ingress_class("plain"),
        *ingress_class("absent-parts", defaultCertificate=ABSENT, configMap=ABSENT, movedHosts={"gateway": "absent", "hosts": ["a.example"]}),
        *ingress_class("moved", movedHosts={"gateway": "no-node", "hosts": ["a.example"]}),
        *ingress_class("settings", configMap={"namespace": "default", "name": "settings"}),
        make("v1", "ConfigMap", "settings", data={"proxy-read-timeout": "soon", "whitelist-source-range": "nowhere"}),
        make("v1", "ConfigMap", "ingress-nginx-controller", labels, data={"whitelist-source-range": "10.0.0.0/8"}),
        annotated("closed", {}, class_name="absent-parts"),
        make("v1", "Service", "h2c", spec={"ports": [{"port": 80, "appProtocol": "http"}]}),
        annotated("protocol", {"backend-protocol": "GRPC"}, backend="h2c"),
        annotated("no-passwords", {"auth-type": "basic", "auth-secret": "absent"}),
        annotated("whole-host", {"server-snippet": "access_by_lua_block { a() }"}),
        annotated("other/whole-host", {}, "whole-host"),
        annotated("aliases", {"server-alias": ",".join(f"alias-{index}.example" for index in range(60))}),
        annotated("aliased", {}, "aliases", paths=80),
        annotated("no-headers", {"custom-headers": "default/absent"}),
        make("v1", "ConfigMap", "headers", data={f"x-{index}": "a" * 2000 for index in range(16)}),
        annotated("large-headers", {"custom-headers": "default/headers"}, paths=300),
        annotated("no-auth-headers", {"auth-url": "http://web.default.svc.cluster.local/", "auth-proxy-set-headers": "default/absent"}),
        annotated("auth-address", {"auth-url": "http://127.1.0.11/"}),
        annotated("clients", {"auth-tls-secret": "default/ca"}),
        annotated("other/clients", {}, "clients"),
    ]


def over_limits() -> list[Object]:
    """An Ingress that compiles to too large a resource, and more Gateways than there are addresses."""
    ranges = ",".join(f"10.0.{index}.1/32" for index in range(250))
    large = annotated("large", {"whitelist-source-range": ranges}, paths=1000)
    return [large, *(gateway(f"surplus/web-{index}", [HTTP]) for index in range(245))]


def broken(folder: Path) -> list[Object]:
    """The folder is for the files of certificates."""
    return [*documents(folder), *gateways(), *routes(), *policies(), *ingresses()]
