"""The pods, pickers, pools and routes. Each route has its name as its path prefix, and an address 127.N.x.x is on node N."""

from pathlib import Path

from testkit import objects
from testkit.objects import Object
from testkit.peers import node_name
from testkit.process import output
from testkit.tls import Certificate, self_signed

GROUP = "inference.networking.k8s.io"
HOST = "ai.example"
NODES = (1, 2)
MODES = {"closed": "FailClose", "open": "FailOpen"}
HTTP_PORT = 8080
HTTPS_PORT = 8443
PICKER_PORT = 9002
PICKER_NAME = "picker.ai.example"
H2C = "kubernetes.io/h2c"
# The request timeout of the routes MODE-timed.
TIMEOUT_SECONDS = 6
BODY_LIMIT = 1024

# The members of most pools, and their second port in the pool `ports`.
PODS = ["127.1.0.10:8000", "127.2.0.10:8000"]
SECOND_PORTS = ["127.1.0.10:8001", "127.2.0.10:8001"]
# The members of the pool `patchy`. Nothing listens for those that refuse.
HEALTHY = ["127.1.0.20:8000", "127.2.0.20:8000"]
REFUSING = ["127.1.0.21:8000", "127.2.0.21:8000"]
UNREADY = ["127.1.0.22:8000", "127.2.0.22:8000"]
RIGHT_POD = "127.2.0.30:8000"
# They listen, but are in no pool.
NON_MEMBERS = {
    "an address without a pod": "127.1.0.90:8000",
    "a pod with other labels": "127.2.0.91:8000",
    "a pod of another namespace": "127.1.0.92:8000",
    "another port of a member": "127.2.0.10:8002",
}
MODELS = [*PODS, *SECOND_PORTS, *HEALTHY, *UNREADY, RIGHT_POD]

# By the name of the Service. The main one is local to the first gateway, and behind the tunnel for the second.
TLS_PICKERS = {name: f"{address}:{PICKER_PORT}" for name, address in {
    "main-picker": "127.1.0.50", "right-picker": "127.2.0.51", "void-picker": "127.1.0.52",
    "verified-picker": "127.1.0.53", "misnamed-picker": "127.1.0.54",
}.items()}
PLAIN_PICKER = f"127.1.0.55:{PICKER_PORT}"
DEAD_PICKER = f"127.1.0.56:{PICKER_PORT}"


def node_of(endpoint: str) -> int:
    return int(endpoint.split(".")[1])


def pod(endpoint: str, app: str, namespace: str = "ai", is_ready: bool = True) -> Object:
    address = endpoint.partition(":")[0]
    status = {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}], "conditions": [{"type": "Ready", "status": str(is_ready)}]}
    node = node_name(node_of(endpoint))
    return objects.make("v1", "Pod", f"{namespace}/{app}-{address.replace('.', '-')}", {"labels": {"app": app, "node": node}},
                        spec={"nodeName": node}, status=status)


def picker_service(name: str, endpoints: list[str], **port: object) -> list[Object]:
    ports = [{"name": "grpc", "port": PICKER_PORT, **port}]
    listed = [objects.endpoint(endpoint.partition(":")[0], node_name(node_of(endpoint))) for endpoint in endpoints]
    return [objects.make("v1", "Service", f"ai/{name}", spec={"ports": ports}), objects.endpoint_slice(f"ai/{name}", ports, listed)]


def pool(name: str, picker: str | None = "main-picker", mode: str | None = None, app: str = "model",
         picker_port: int = PICKER_PORT, **spec: object) -> Object:
    fields: Object = {"selector": {"matchLabels": {"app": app}}, "targetPorts": [{"number": 8000}], **spec}
    if picker:
        fields["endpointPickerRef"] = {"name": picker, "port": {"number": picker_port}} | ({"failureMode": MODES[mode]} if mode else {})
    return objects.make(f"{GROUP}/v1", "InferencePool", f"ai/{name}", spec=fields)


def route(name: str, weights: dict[str, int], **rule: object) -> Object:
    """`weights` has the names of pools."""
    references = [{"group": GROUP, "kind": "InferencePool", "name": pool, "weight": weight} for pool, weight in weights.items()]
    return objects.route(f"ai/{name}", "front", [objects.with_prefix(f"/{name}", {"backendRefs": references, **rule})])


def route_policy(name: str, routes: list[str], **spec: object) -> Object:
    targets = [{"kind": "HTTPRoute", "name": route} for route in routes]
    return objects.make(objects.MESHGATE_API, "RoutePolicy", f"ai/{name}", spec={"targetRefs": targets, **spec})


def tls_policy(service: str, hostname: str) -> Object:
    validation = {"hostname": hostname, "caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": "ca"}]}
    return objects.make(objects.GATEWAY_API, "BackendTLSPolicy", f"ai/{service}",
                        spec={"targetRefs": [{"group": "", "kind": "Service", "name": service}], "validation": validation})


def denial(target: Object, rule: Object) -> Object:
    return objects.make(objects.MESHGATE_API, "AuthorizationPolicy", "ai/deny", spec={"targetRefs": [target], "action": "DENY", "rules": [rule]})


def picker_certificate(folder: Path, authority: Certificate) -> Path:
    """Returns a file with the certificate and its key."""
    chain = folder / "picker.crt"
    key = folder / "picker.key"
    output(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", f"/CN={PICKER_NAME}",
            "-addext", f"subjectAltName=DNS:{PICKER_NAME}", "-addext", "basicConstraints=CA:FALSE",
            "-CA", authority.chain, "-CAkey", authority.key, "-out", chain, "-keyout", key])
    combined = folder / "picker.pem"
    combined.write_text(chain.read_text() + key.read_text())
    return combined


def pods() -> list[Object]:
    return [
        *(pod(endpoint, "model") for endpoint in PODS),
        *(pod(endpoint, "patchy") for endpoint in HEALTHY + REFUSING),
        *(pod(endpoint, "patchy", is_ready=False) for endpoint in UNREADY),
        pod(RIGHT_POD, "right"),
        pod(NON_MEMBERS["a pod with other labels"], "other"),
        pod(NON_MEMBERS["a pod of another namespace"], "model", "other"),
    ]


def pickers(authority: Certificate) -> list[Object]:
    return [
        *(item for name, endpoint in TLS_PICKERS.items() for item in picker_service(name, [endpoint])),
        *picker_service("plain-picker", [PLAIN_PICKER], appProtocol=H2C),
        *picker_service("dead-picker", [DEAD_PICKER]),
        *picker_service("empty-picker", []),
        objects.make("v1", "ConfigMap", "ai/ca", data={"ca.crt": authority.chain.read_text()}),
        tls_policy("verified-picker", PICKER_NAME),
        tls_policy("misnamed-picker", "other.ai.example"),
    ]


def pools() -> list[Object]:
    """Each has a route of the same name."""
    return [
        pool("unpicked", None),
        *(pool(f"unpicked-{node}", None, selector={"matchLabels": {"app": "model", "node": node_name(node)}}) for node in NODES),
        pool("ports", targetPorts=[{"number": 8000}, {"number": 8001}]),
        pool("ports-unpicked", None, targetPorts=[{"number": 8000}, {"number": 8001}]),
        pool("h2c", appProtocol=H2C),
        pool("patchy", app="patchy"),
        pool("right", "right-picker", app="right"),
        pool("void", "void-picker", app="none"),
        pool("plain", "plain-picker"),
        pool("verified", "verified-picker"),
        pool("default-mode", "dead-picker"),
        pool("wrong-port", picker_port=PICKER_PORT + 1),
        *(pool(mode, mode=mode) for mode in MODES),
        *(pool(f"{mode}-{state}", f"{state}-picker", mode) for mode in MODES for state in ("dead", "empty", "missing", "misnamed")),
    ]


def everything(folder: Path, authority: Certificate, key_set: str) -> list[Object]:
    listeners = [objects.listener("http", HTTP_PORT), objects.listener("https", HTTPS_PORT, "HTTPS")]
    names = [item["metadata"]["name"] for item in pools()]
    jwt = {"providers": [{"issuer": "test", "audiences": ["ai"], "jwks": {"inline": key_set}}], "forwardToken": False,
           "claimsToHeaders": [{"claim": "sub", "header": "X-User"}, {"claim": "team", "header": "X-Team"}]}
    authorizer: Object = {"protocol": "GRPC", "backendRef": {"name": "plain-picker", "port": PICKER_PORT}}
    return [
        objects.make("v1", "Namespace", "ai"), objects.make("v1", "Namespace", "other"), objects.gateway_class(),
        objects.gateway("ai/front", listeners), objects.tls_secret("ai/tls", self_signed(folder, HOST)),
        *pods(), *pickers(authority), *pools(),
        *(route(name, {name: 1}) for name in names),
        *(route(f"{mode}-timed", {mode: 1}, timeouts={"request": f"{TIMEOUT_SECONDS}s"}) for mode in MODES),
        *(route(f"{mode}-jwt", {mode: 1}) for mode in MODES),
        route_policy("jwt", [f"{mode}-jwt" for mode in MODES], jwt=jwt),
        *(route(f"{mode}-authorized", {mode: 1}) for mode in MODES),
        route_policy("authorized", [f"{mode}-authorized" for mode in MODES], externalAuth=authorizer),
        *(route(f"{mode}-inspected", {mode: 1}) for mode in MODES),
        route_policy("inspected", [f"{mode}-inspected" for mode in MODES], externalAuth=authorizer | {"maxBodySize": "512Ki"}),
        route("limited", {"closed": 1}),
        route_policy("limited", ["limited"], maxBodySize=str(BODY_LIMIT)),
        route("weighted", {"closed": 3, "right": 1, "void": 0}),
        route("half-empty", {"void": 1, "right": 1}),
    ]
