"""The pool of docs/guides/inference.md, and requests to it through a chosen node."""

import contextlib
import dataclasses
import http.client
import json
from collections.abc import Iterator

from app import Json, condition, metric
from mesh import MERGE, Lab, until

NAMESPACE = "models"
POOL = f"/apis/inference.networking.k8s.io/v1/namespaces/{NAMESPACE}/inferencepools/smollm"
BACKEND = f'backend="{NAMESPACE}/smollm.inferencepool:8080"'
CONTROLLER = "meshgate.dev/gateway-controller"
MODEL_PORT, PICKER_PORT, LISTENER_PORT = 8080, 9002, 8080
# The reference picker repeats in this header which endpoint meshgate has reported to it.
SERVED_HEADER = "x-conformance-test-served-endpoint"
COMPLETION = {"model": "smollm", "stream": True, "temperature": 0, "max_tokens": 2, "messages": [{"role": "user", "content": "Hello"}]}
# Seconds for a pod to start or a model to respond, on a busy machine.
TIMEOUT = 180


@dataclasses.dataclass(frozen=True)
class Completion:
    status: int
    body: str
    # The pod's address, if the response has passed through the picker.
    pod: str | None

    @property
    def is_complete(self) -> bool:
        return self.status == 200 and '"content"' in self.body and self.body.endswith("data: [DONE]\n\n")


class Pool:
    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        ports = lab.api("GET", "/api/v1/namespaces/edge/services/meshgate-web")["spec"]["ports"]
        # Each node's own gateway listens here, whereas a node port may lead to another node.
        self.port = next(entry["targetPort"] for entry in ports if entry["port"] == LISTENER_PORT)

    def kubectl(self, *words: object) -> str:
        return self.lab.kubectl("-n", NAMESPACE, *words)

    def all_pods(self, app: str) -> list[Json]:
        return self.lab.api("GET", f"/api/v1/namespaces/{NAMESPACE}/pods?labelSelector=app%3D{app}")["items"]

    def pods(self, app: str) -> dict[str, str]:
        """The node of each pod, by the pod's address."""
        return {pod["status"]["podIP"]: pod["spec"]["nodeName"] for pod in self.all_pods(app)}

    def scale(self, app: str, replicas: int) -> None:
        """Returns when exactly that many pods exist, and are ready."""
        self.kubectl("scale", f"deployment/{app}", f"--replicas={replicas}")
        until(f"{app} has {replicas} ready pods",
              lambda: [condition(pod["status"], "Ready").get("status") for pod in self.all_pods(app)] == ["True"] * replicas, TIMEOUT, 0.5)
        self.lab.run("meshctl", "wait")

    def replace_pods(self, **spec: object) -> None:
        """Starts a new picker, and a new model server on each of two nodes. `spec` is a patch for the model servers' pods."""
        apart = {"labelSelector": {"matchLabels": {"app": "smollm"}}, "topologyKey": "kubernetes.io/hostname"}
        affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}}
        self.scale("picker", 0)
        self.scale("smollm", 0)
        self.kubectl("patch", "deployment/smollm", "--patch", json.dumps({"spec": {"template": {"spec": {"affinity": affinity, **spec}}}}))
        self.scale("smollm", 2)
        self.scale("picker", 1)

    def set_picker(self, **fields: object) -> None:
        self.lab.api("PATCH", POOL, {"spec": {"endpointPickerRef": fields}}, MERGE)
        # It also fails for a finding, which a scenario may want.
        self.lab.run("meshctl", "wait", check=False)

    def parents(self) -> list[Json]:
        return self.lab.api("GET", POOL)["status"]["parents"]

    def condition(self, kind: str) -> Json:
        """A condition of meshgate's entry in the status, or an empty one."""
        return next((condition(entry, kind) for entry in self.parents() if entry.get("controllerName") == CONTROLLER), {})

    def metric(self, name: str, *labels: str) -> float:
        """Sums the pool's series over all nodes."""
        return sum(metric(self.lab, node, name, BACKEND, *labels) for node in self.lab.nodes)

    @contextlib.contextmanager
    def post(self, node: str, path: str, headers: dict[str, str] | None = None, timeout: float = TIMEOUT) -> Iterator[http.client.HTTPResponse]:
        with contextlib.closing(http.client.HTTPConnection(self.lab.nodes[node], self.port, timeout=timeout)) as connection:
            connection.request("POST", path, json.dumps(COMPLETION), {"Host": "shop.example", "Content-Type": "application/json", **(headers or {})})
            yield connection.getresponse()

    def complete(self, node: str, headers: dict[str, str] | None = None) -> Completion:
        try:
            with self.post(node, "/v1/chat/completions", headers) as response:
                served = response.getheader(SERVED_HEADER)
                return Completion(response.status, response.read().decode(), served and served.removesuffix(f":{MODEL_PORT}"))
        except (OSError, http.client.HTTPException) as error:
            return Completion(0, repr(error), None)
