"""Workloads that sleep, the Gateway in front of them, and a record of when they were scaled and ready."""

import collections
import contextlib
import http.client
import json
import pathlib
import tempfile
import threading
import time
from collections.abc import Callable, Iterator

from app import App, metric
from mesh import SYSTEM, Lab, until
from pods import WEB_PORT, Json, Namespace, pod_object
from testkit import metrics, objects

SLEEP_AFTER = "meshgate.dev/sleep-after"
WAKE_REPLICAS = "meshgate.dev/wake-replicas"
WAIT = "meshgate.dev/wait-for-endpoints"
# The shortest period after which a workload may sleep, in seconds.
PERIOD = 10
# The longest that anything may take, in seconds. Only a failing test waits this long.
TIMEOUT = 180
# Where pods have the stage's folder.
SHARED = "/shared"
LISTENERS = [
    objects.listener("http", 80),
    objects.listener("tcp", 81, "TCP"),
    objects.listener("tcp-open", 82, "TCP"),
    objects.listener("tcp-replace", 83, "TCP"),
    objects.listener("tls", 443, "TLS") | {"tls": {"mode": "Passthrough"}},
]


class Changes:
    """Watches a collection, and records when a value of each object changes. Times are those of `time.monotonic`."""

    def __init__(self, lab: Lab, path: str, read: Callable[[Json], tuple[str, int]]) -> None:
        self.values: dict[str, list[tuple[float, int]]] = collections.defaultdict(list)
        connection = http.client.HTTPSConnection(lab.control, 6443, context=lab.tls)
        connection.request("GET", f"{path}?watch=true&timeoutSeconds=3600")
        self.thread = threading.Thread(target=self.follow, args=(connection.getresponse(), read), daemon=True)
        self.thread.start()

    def follow(self, response: http.client.HTTPResponse, read: Callable[[Json], tuple[str, int]]) -> None:
        for line in response:
            now = time.monotonic()
            name, value = read(json.loads(line)["object"])
            if not self.values[name] or self.values[name][-1][1] != value:
                self.values[name].append((now, value))

    def since(self, name: str, begun: float) -> list[tuple[float, int]]:
        if not self.thread.is_alive():
            raise RuntimeError("a watch has ended early")
        return [change for change in self.values[name] if change[0] >= begun]


def ready_endpoints(endpoint_slice: Json) -> tuple[str, int]:
    ready = [one for one in endpoint_slice.get("endpoints") or [] if one["conditions"].get("ready")]
    return endpoint_slice["metadata"]["labels"]["kubernetes.io/service-name"], len(ready)


class Stage:
    """A namespace with a Gateway, and a folder that this process shares with the pods."""

    def __init__(self, space: Namespace, folder: pathlib.Path) -> None:
        self.space, self.lab, self.folder = space, space.lab, folder
        self.app = App(self.lab, space.name)
        self.replicas = Changes(self.lab, f"/apis/apps/v1/namespaces/{space.name}/deployments",
                                lambda one: (one["metadata"]["name"], one["spec"]["replicas"]))
        self.endpoints = Changes(self.lab, f"/apis/discovery.k8s.io/v1/namespaces/{space.name}/endpointslices", ready_endpoints)
        self.apply([objects.gateway("web", LISTENERS)])
        until("the Gateway is programmed", lambda: self.app.programmed().get("status") == "True", TIMEOUT, 0.5)
        self.ports = {one["name"]: self.app.node_port(one["port"]) for one in LISTENERS}

    def apply(self, items: list[Json]) -> None:
        """As a GitOps tool does, but it fails on a conflict with another manager of a field."""
        self.app.kubectl("apply", "--server-side", "--field-manager=gitops", "-f", "-", text=as_list(items))

    @contextlib.contextmanager
    def having(self, *items: Json) -> Iterator[None]:
        try:
            self.apply(list(items))
            yield
        finally:
            self.app.kubectl("delete", "--ignore-not-found", "--wait=false", "-f", "-", text=as_list(list(items)))

    def entrance(self, listener: str = "http", node: str = "node1") -> tuple[str, int]:
        return self.lab.nodes[node], self.ports[listener]

    def leader_metrics(self) -> metrics.Metrics:
        return metrics.scrape(self.lab.api("GET", f"/api/v1/namespaces/{SYSTEM}/pods/{self.lab.leader()}")["status"]["podIP"])

    def records(self) -> list[list[str]]:
        """The pod and the query of each request to /record that a pod has received."""
        return [line.split(" ", 1) for line in (self.folder / "records").read_text().splitlines()]


def as_list(items: list[Json]) -> str:
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})


@contextlib.contextmanager
def stage(lab: Lab, namespace: str) -> Iterator[Stage]:
    lab.cluster("build", "tools")
    lab.cluster("load", lab.images / "web.tar")
    with tempfile.TemporaryDirectory(dir=lab.state) as folder, Namespace(lab, namespace) as space:
        pathlib.Path(folder).chmod(0o777)
        yield Stage(space, pathlib.Path(folder))


def sleeping_workload(kind: str, name: str, pod: Json, **spec: object) -> Json:
    """A Deployment or StatefulSet of a pod from `pod_object`. Unless `spec` has replicas, it leaves them to others."""
    labels = pod["metadata"]["labels"]
    template = {"metadata": {"labels": labels}, "spec": pod["spec"]}
    return objects.make("apps/v1", kind, name, {"labels": {SLEEP_AFTER: f"{PERIOD}s"}},
                        spec={"selector": {"matchLabels": labels}, "template": template, **spec})


def waiting_service(name: str, port: int, target: int) -> Json:
    return objects.make("v1", "Service", name, {"annotations": {WAIT: f"{TIMEOUT}s"}},
                        spec={"selector": {"app": name}, "ports": [{"port": port, "targetPort": target}]})


class Web:
    """A Deployment of the web image that may sleep, its Service, and a route for the host NAME.test.

    Change the objects before they are applied. The pods stop at once on SIGTERM, so they would fail a request that came too late.
    """

    def __init__(self, on: Stage, name: str, node: str = "node2", **spec: object) -> None:
        self.stage, self.name, self.host = on, name, f"{name}.test"
        container = {
            "args": ["serve", f":{WEB_PORT}", "0s"],
            "env": [{"name": "RECORD", "value": f"{SHARED}/records"}],
            "readinessProbe": {"tcpSocket": {"port": WEB_PORT}, "periodSeconds": 1, "timeoutSeconds": 5},
            "volumeMounts": [{"name": "shared", "mountPath": SHARED}],
        }
        volumes = [{"name": "shared", "hostPath": {"path": str(on.folder)}}]
        pod = pod_object(name, node, container, volumes=volumes, terminationGracePeriodSeconds=5)
        self.container: Json = pod["spec"]["containers"][0]
        self.deployment = sleeping_workload("Deployment", name, pod, **spec)
        self.service = waiting_service(name, 80, WEB_PORT)
        self.route = objects.route(name, [{"name": "web", "sectionName": "http"}], [objects.forward(name)], hostnames=[self.host])

    def objects(self) -> list[Json]:
        return [self.service, self.route, self.deployment]

    def routed_by(self, kind: str, listener: str) -> Web:
        self.route["kind"] = kind
        self.route["spec"]["parentRefs"][0]["sectionName"] = listener
        if kind == "TCPRoute":
            del self.route["spec"]["hostnames"]
        return self

    def without_label(self) -> Web:
        del self.deployment["metadata"]["labels"]
        return self

    def gated(self) -> Web:
        """Its pods are not ready until `open_gate` is called."""
        self.container["readinessProbe"] = {"exec": {"command": ["/web", "cat", f"{SHARED}/{self.name}"]}, "periodSeconds": 2, "timeoutSeconds": 10}
        return self

    def open_gate(self) -> None:
        (self.stage.folder / self.name).touch()

    def scalings(self, since: float = 0) -> list[int]:
        """Each number of replicas that it has got since then."""
        return [count for _, count in self.stage.replicas.since(self.name, since)]

    def until_replicas(self, count: int) -> None:
        until(f"{self.name} has {count} replicas", lambda: self.scalings()[-1:] == [count], TIMEOUT, 0.02)

    def until_ready(self) -> None:
        until(f"{self.name} has a ready endpoint", lambda: any(count for _, count in self.stage.endpoints.since(self.name, 0)[-1:]), TIMEOUT, 0.1)

    def until_asleep(self) -> float:
        """Waits until its last pod is gone, and returns the time."""
        self.until_replicas(0)
        until_no_pod(self.stage.space, self.name)
        return time.monotonic()

    def until_waiters(self, count: int) -> None:
        backend = f'backend="{self.stage.space.name}/{self.name}:80"'
        until(f"{count} wait for {self.name} at node1", lambda: metric(self.stage.lab, "node1", "meshgate_endpoint_waiters", backend) == count, 30, 0.5)

    def connect(self, node: str = "node1") -> http.client.HTTPConnection:
        return http.client.HTTPConnection(*self.stage.entrance(node=node), timeout=TIMEOUT + 10)

    def send(self, connection: http.client.HTTPConnection, path: str = "/", body: bytes | None = None, **headers: str) -> str:
        """One attempt: a GET, or with a body a POST. Returns the status and the response's body, or the error."""
        try:
            connection.request("GET" if body is None else "POST", path, body, {"Host": self.host, **headers})
            response = connection.getresponse()
            return f"{response.status} {response.read().decode().strip()}"
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            return repr(error)

    def request(self, path: str = "/", body: bytes | None = None, node: str = "node1", **headers: str) -> str:
        with contextlib.closing(self.connect(node)) as connection:
            return self.send(connection, path, body, **headers)

    def has_served(self, result: str) -> bool:
        return result.startswith(f"200 web on {self.name}-")

    def events(self, reason: str) -> list[str]:
        selector = f"involvedObject.name%3D{self.name},reason%3D{reason}"
        return [one["message"] for one in self.stage.lab.api("GET", f"{self.stage.space.path}/events?fieldSelector={selector}")["items"]]


def with_standby(web: Web, standby: Web) -> objects.Object:
    """Adds the standby to the workload's route, and returns the policy that names it."""
    web.route["spec"]["rules"][0]["backendRefs"].append({"name": standby.name, "port": 80, "weight": 0})
    target = {"kind": "HTTPRoute", "name": web.name}
    return objects.make(objects.MESHGATE_API, "RoutePolicy", web.name, spec={"targetRefs": [target], "backend": {"standby": [{"name": standby.name}]}})


def until_no_pod(space: Namespace, app: str) -> None:
    until(f"{app} has no pod", lambda: not space.lab.api("GET", f"{space.path}/pods?labelSelector=app%3D{app}")["items"], TIMEOUT, 0.5)
