"""The implicit routes that the label `meshgate.dev/http` gives to Services."""

import collections
import contextlib
import shutil
from collections.abc import Iterator
from pathlib import Path

from inpod import client, server
from inpod.check import Run, Skipped, check
from inpod.client import Target
from inpod.node import Process
from inpod.pod import Pod
from testkit.objects import MESHGATE_API, Object, endpoint, endpoint_slice, make

LABEL = "meshgate.dev/http"
SCRIPT = str(Path(__file__).parent.parent / "http2.mjs")
ADDRESS = "10.96.1.1"
HTTP = Target("http", ADDRESS, server.HTTP)
GRPC = Target("http", ADDRESS, 8090)
WEBSOCKET = Target("http", ADDRESS, GRPC.port + 1)
TCP = Target("tcp", ADDRESS, server.TCP)
PORTS: list[Object] = [
    # The pods speak only HTTP/1.1 here and only HTTP/2 on the next port, so calls work only if their version is kept.
    {"name": "web", "port": HTTP.port, "appProtocol": "kubernetes.io/h2c"},
    {"name": "grpc-api", "port": GRPC.port},
    {"name": "http-events", "port": WEBSOCKET.port},
    {"name": "db", "port": TCP.port},
]
CALLS = 60


def publish(run: Run, pods: list[Pod], *more: Object, labels: Object | None = None, **spec: object) -> None:
    """Labels the namespace `vault`, and gives it the Service `api` without a route."""
    endpoints = [
        endpoint(pod.address(4), pod.node.name, targetRef={"kind": "Pod", "namespace": pod.namespace, "name": pod.name}) for pod in pods
    ]
    service = make("v1", "Service", "vault/api", {"labels": labels or {}}, spec={"clusterIP": ADDRESS, "ports": PORTS, **spec})
    run.cluster.namespace_labels["vault"] = {LABEL: "enabled"}
    run.cluster.policies = [service, endpoint_slice("vault/api", PORTS, endpoints), *more]
    run.cluster.apply()


@contextlib.contextmanager
def serving_grpc(run: Run, pods: list[Pod]) -> Iterator[None]:
    if not shutil.which("node"):
        raise Skipped("it needs Node.js")
    servers = [
        Process(pod.netns, run.cluster.folder / f"grpc-{pod.name}.log", ["node", SCRIPT, "serve", pod.key, str(GRPC.port)]) for pod in pods
    ]
    with contextlib.ExitStack() as stack:
        for process in servers:
            stack.enter_context(process)
        run.cluster.wait("the gRPC servers listen", lambda: [one.log_tail() for one in servers if "listening" not in one.log.read_text()])
        yield


def grpc(source: Pod, method: str = "/shop.Cart/Get") -> dict[str, int]:
    """Counts the calls of one connection by the pod that responds, or by their status."""
    return dict(collections.Counter(source.netns.run("node", SCRIPT, "call", f"{GRPC}{method}", str(CALLS)).splitlines()))


def upgraded_echo(run: Run, source: Pod) -> list[str]:
    """The status of a WebSocket handshake, and the echo of a line."""
    with client.connect(source.netns, WEBSOCKET, run.timeout) as stream:
        stream.sendall(b"GET / HTTP/1.1\r\nhost: api\r\nconnection: upgrade\r\nupgrade: websocket\r\n"
                       b"sec-websocket-version: 13\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n")
        status = client.read_line(stream).split()[1]
        stream.sendall(b"hello\n")
        return [status, client.read_line(stream)]


def counted(source: Pod) -> float:
    return source.node.metric("meshgate_mesh_requests_total", 'reporter="source"', f'source="{source}"', 'service="vault/api"')


@check()
def implicit_route(run: Run) -> None:
    """With one label, the calls of one connection are balanced, counted and authorized by path, until the Service opts out."""
    source = run.pods["open/client"]
    pods = [run.pods["vault/near"], run.pods["vault/far"], run.cluster.add_pod("vault/third", run.cluster.nodes[1])]
    names = {pod.key for pod in pods}
    with serving_grpc(run, pods):
        publish(run, pods)
        run.did(f"labeled the namespace, and made {CALLS} gRPC calls on one connection to a Service without a route")
        before = counted(source)
        saw = grpc(source)
        run.must("they reach all three pods", {*saw} == names, saw)
        run.eventually("each is counted", lambda: counted(source) - before - CALLS)
        reply = client.call(source.netns, HTTP, run.timeout)
        run.equal("the client that a pod sees with HTTP/1.1", reply.error or reply.client, source.address(4))
        run.equal("interfaces with plain text", sorted(run.wire.interfaces_with(reply.marker)), [])
        run.equal("a WebSocket's status and echo", upgraded_echo(run, source), ["101", "hello"])
        reply = client.call(source.netns, TCP, run.timeout)
        run.must("the server speaks first on a port with another name", reply.server in names, reply)

        publish(run, pods, sessionAffinity="ClientIP")
        saw = grpc(source) | grpc(source)
        run.must("with session affinity, two connections reach one pod", len(saw) == 1 and {*saw} < names, saw)

        spec = {"targetRefs": [{"kind": "Pod", "selector": {}}], "rules": [{"httpAttributes": {"paths": [{"value": "/shop.Cart/Get"}]}}]}
        policy = make(MESHGATE_API, "AuthorizationPolicy", "vault/reading", spec=spec)
        publish(run, pods, policy)
        run.did("allowed only one method")
        saw = grpc(source)
        run.must("its calls succeed", {*saw} <= names, saw)
        run.equal("others get PERMISSION_DENIED", grpc(source, "/shop.Cart/Delete"), {"status 7": CALLS})

        publish(run, pods, policy, labels={LABEL: "disabled"})
        run.did("labeled the Service disabled")
        run.equal("the policy allows no connection", grpc(source, "/shop.Cart/Delete"), {"failed": CALLS})
        publish(run, pods, labels={LABEL: "disabled"})
        before = counted(source)
        saw = grpc(source)
        run.must("without the policy, all calls reach one pod", len(saw) == 1 and {*saw} < names, saw)
        run.equal("counted requests", counted(source) - before, 0)


@check()
def implicit_limits(run: Run) -> None:
    """An implicit route gets around neither the restriction of another Service nor the pod network."""
    allowed = run.pods["vault/client"]
    other = run.pods["open/client"]
    for pod in (run.pods["vault/near"], run.pods["vault/far"]):
        spec = {"targetRefs": [{"kind": "HTTPRoute", "name": pod.name}], "addresses": {"allow": list(allowed.addresses)}}
        publish(run, [pod], make(MESHGATE_API, "RoutePolicy", pod.key, spec=spec))
        run.did(f"allowed only {allowed} on the route of {pod}, and gave the pod a second Service")
        run.equal("statuses of that and of another client there", [client.get(one.netns, HTTP, "/")[0] for one in (allowed, other)], [200, 403])
        reply = client.call(allowed.netns, run.cluster.services[pod.key].at("http"), run.timeout)
        run.must("the declared route still applies", reply.routed, reply)
    for pod in (run.pods["legacy/near"], run.pods["legacy/far"]):
        publish(run, [pod])
        run.did(f"made the unenrolled {pod} the endpoint")
        for source in (allowed, other):
            reply = client.call(source.netns, HTTP, run.timeout)
            is_seen = reply.client == source.address(4) and source.veth in run.wire.interfaces_with(reply.marker)
            run.must(f"the pod network sees the request leave {source}", is_seen, reply)
