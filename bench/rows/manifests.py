"""Generates what meshgate serves."""

import json
from collections.abc import Iterator, Sequence
from pathlib import Path

from rows.workload import BACKEND_PORT, HOST, Workload

PORT = 8080
GATEWAY_API = "gateway.networking.k8s.io/v1"
# The Services behind the further routes, and the endpoints of each, as in bench/kubernetes.
SERVICES, ENDPOINTS = 2000, 10

Object = dict[str, object]


def node_name(number: int) -> str:
    """The name of node n."""
    return f"bench-{number}"


def resource(version: str, kind: str, name: str, **fields: object) -> Object:
    """An object in the benchmark's namespace."""
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": "bench"}, **fields}


def service(name: str, node: int, addresses: Sequence[str]) -> Iterator[Object]:
    """A Service whose endpoints are all on one node."""
    yield resource("v1", "Service", name, spec={"ports": [{"name": "web", "port": 80, "targetPort": BACKEND_PORT}]})
    yield resource(
        "discovery.k8s.io/v1", "EndpointSlice", name,
        metadata={"name": name, "namespace": "bench", "labels": {"kubernetes.io/service-name": name}},
        addressType="IPv4", ports=[{"name": "web", "port": BACKEND_PORT, "protocol": "TCP"}],
        endpoints=[{"addresses": [ip], "nodeName": node_name(node), "conditions": {"ready": True}} for ip in addresses])


def route(kind: str, name: str, backend: str, **more: object) -> Object:
    """A route that sends everything to one Service."""
    rules = [{"backendRefs": [{"name": backend, "port": 80}]}]
    return resource(GATEWAY_API, kind, name, spec={"parentRefs": [{"name": "web"}], "rules": rules, **more})


def objects(workload: Workload, node: int, pem: Path) -> Iterator[Object]:
    """A Gateway and its routes to backends on the given node."""
    yield {"apiVersion": GATEWAY_API, "kind": "GatewayClass", "metadata": {"name": "meshgate"},
           "spec": {"controllerName": "meshgate.dev/gateway-controller"}}
    listener: Object = {"name": "web", "port": PORT, "protocol": workload.listener}
    if workload.listener == "HTTPS":
        listener["tls"] = {"certificateRefs": [{"name": "web"}]}
        pair = {"tls.crt": pem.with_suffix(".crt").read_text(), "tls.key": pem.with_suffix(".key").read_text()}
        yield resource("v1", "Secret", "web", type="kubernetes.io/tls", stringData=pair)
    yield resource(GATEWAY_API, "Gateway", "web", spec={"gatewayClassName": "meshgate", "listeners": [listener]})
    yield from service("backend", node, [f"127.{node}.0.10"])
    if workload.listener == "TCP":
        yield route("TCPRoute", "all", "backend")
    else:
        yield route("HTTPRoute", "all", "backend", hostnames=[HOST])
    for index in range(min(SERVICES, workload.routes)):
        pods = range(index * ENDPOINTS, (index + 1) * ENDPOINTS)
        yield from service(f"s{index}", node, [f"127.{node}.{2 + pod // 250}.{1 + pod % 250}" for pod in pods])
    for index in range(workload.routes):
        yield route("HTTPRoute", f"r{index}", f"s{index % SERVICES}", hostnames=[f"r{index}.{HOST}"])


def write(folder: Path, workload: Workload, node: int, pem: Path, more: Sequence[Object] = ()) -> None:
    """Writes the objects into a new folder. JSON is YAML."""
    folder.mkdir()
    texts = [f"---\n{json.dumps(each)}\n" for each in [*objects(workload, node, pem), *more]]
    for start in range(0, len(texts), 500):
        (folder / f"{start:05}.yaml").write_text("".join(texts[start:start + 500]))
