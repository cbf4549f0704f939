"""Just enough of a Kubernetes API server for Helm. It stores objects by kind and name, and completes every Job at once."""

import base64
import contextlib
import io
import json
import os
import pathlib
import threading
import urllib.parse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

# The kinds of each API version. A star marks those without a namespace.
KINDS = {
    "v1": "Namespace* ConfigMap Pod ResourceQuota Secret Service ServiceAccount",
    "admissionregistration.k8s.io/v1": "ValidatingAdmissionPolicy* ValidatingAdmissionPolicyBinding*",
    "apiextensions.k8s.io/v1": "CustomResourceDefinition*",
    "apps/v1": "DaemonSet Deployment ReplicaSet",
    "batch/v1": "Job",
    "flowcontrol.apiserver.k8s.io/v1": "FlowSchema*",
    "networking.k8s.io/v1": "IngressClass*",
    "policy/v1": "PodDisruptionBudget",
    "rbac.authorization.k8s.io/v1": "ClusterRole* ClusterRoleBinding* Role RoleBinding",
    "scheduling.k8s.io/v1": "PriorityClass*",
}
Reply = tuple[int, Any]


def resource(kind: str) -> dict[str, Any]:
    name = kind.rstrip("*")
    plural = name.lower().replace("class", "classe").replace("policy", "policie").removesuffix("s") + "s"
    return {"name": plural, "kind": name, "namespaced": name == kind, "verbs": ["create", "delete", "get", "list", "patch", "watch"]}


def failure(code: int, reason: str) -> Reply:
    return code, {"apiVersion": "v1", "kind": "Status", "status": "Failure", "code": code, "reason": reason}


def protobuf_fields(message: bytes, number: int) -> list[bytes]:
    """The values of one length-delimited field."""
    stream = io.BytesIO(message)

    def varint() -> int:
        byte = stream.read(1)[0]
        return byte if byte < 128 else byte - 128 + (varint() << 7)

    found = []
    while stream.tell() < len(message):
        tag = varint()
        length = varint()
        value = stream.read(length if tag & 7 == 2 else 0)
        if tag >> 3 == number:
            found.append(value)
    return found


def release_secret(body: bytes) -> Any:
    """Decodes the record of a release, the one object that Helm sends as protobuf."""
    def entries(message: bytes, number: int) -> dict[str, bytes]:
        return {protobuf_fields(one, 1)[0].decode(): protobuf_fields(one, 2)[0] for one in protobuf_fields(message, number)}

    (secret,) = protobuf_fields(body.removeprefix(b"k8s\0"), 2)
    (metadata,) = protobuf_fields(secret, 1)
    labels = {key: value.decode() for key, value in entries(metadata, 11).items()}
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": protobuf_fields(metadata, 1)[0].decode(), "labels": labels},
        "data": {key: base64.b64encode(value).decode() for key, value in entries(secret, 2).items()},
    }


class FakeApi(ThreadingHTTPServer):
    def __init__(self, folder: pathlib.Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "kube-system"}}
        self.objects: dict[str, Any] = {"Namespace/kube-system": namespace}
        self.created: list[str] = []
        self.lock = threading.Lock()
        self.kubeconfig = folder / "kubeconfig"
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(folder)}
        self.kubeconfig.touch(0o600)
        self.kubeconfig.write_text(json.dumps({
            "clusters": [{"name": "fake", "cluster": {"server": f"http://127.0.0.1:{self.server_port}"}}],
            "contexts": [{"name": "fake", "context": {"cluster": "fake"}}],
            "current-context": "fake",
        }))
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def server_close(self) -> None:
        self.shutdown()
        super().server_close()

    def respond(self, method: str, path: str, query: dict[str, str], body: Any) -> Reply:
        kinds = dict(KINDS)
        if "CustomResourceDefinition/gatewayparameters.meshgate.dev" in self.objects:
            kinds["meshgate.dev/v1alpha1"] = "GatewayParameters"
        if path == "/version":
            return 200, {"major": "1", "minor": "33", "gitVersion": "v1.33.0"}
        # An empty protobuf document, under which every object is valid.
        if path == "/openapi/v2":
            return 200, None
        if path == "/api":
            return 200, {"versions": ["v1"]}
        if path == "/apis":
            groups = [one.split("/") for one in kinds if "/" in one]
            return 200, {"groups": [{"name": name, "versions": [{"groupVersion": f"{name}/{v}", "version": v}]} for name, v in groups]}
        rest = path.removeprefix("/apis/").removeprefix("/api/")
        version = next((one for one in kinds if f"{rest}/".startswith(f"{one}/")), None)
        if not version:
            return failure(404, "NotFound")
        resources = [resource(kind) for kind in kinds[version].split()]
        parts = rest.removeprefix(version).split("/")[1:]
        if not parts:
            return 200, {"groupVersion": version, "resources": resources}
        plural, *name = parts[2:] if len(parts) > 2 else parts
        kind = next(one["kind"] for one in resources if one["name"] == plural)
        if method == "GET" and not name:
            return self.select(version, kind, query)
        return self.access(method, f"{kind}/{name[0] if name else body['metadata']['name']}", body)

    def select(self, version: str, kind: str, query: dict[str, str]) -> Reply:
        # After either error, Helm falls back to listing.
        if "sendInitialEvents" in query:
            return failure(422, "Invalid")
        if "watch" in query:
            return failure(410, "Expired")
        labels = {tuple(one.split("=")) for one in query.get("labelSelector", "").split(",") if "=" in one}
        items = [one for one in self.objects.values() if one["kind"] == kind and labels <= one["metadata"].get("labels", {}).items()]
        return 200, {"apiVersion": version, "kind": f"{kind}List", "metadata": {"resourceVersion": "1"}, "items": items}

    def access(self, method: str, key: str, body: Any) -> Reply:
        if method in ("GET", "DELETE"):
            if key not in self.objects:
                return failure(404, "NotFound")
            return 200, self.objects.pop(key) if method == "DELETE" else self.objects[key]
        if key not in self.objects:
            self.created.append(key)
        elif method == "POST":
            return failure(409, "AlreadyExists")
        if key.startswith("Job/"):
            body["status"] = {"succeeded": 1, "conditions": [{"type": "Complete", "status": "True"}]}
        # Helm 4 sends whole objects, for server-side apply.
        self.objects[key] = body
        return 200, body


class Handler(BaseHTTPRequestHandler):
    server: FakeApi

    def serve(self) -> None:
        url = urllib.parse.urlsplit(self.path)
        text = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = None
        if self.command not in ("GET", "DELETE"):
            body = json.loads(text) if text.startswith(b"{") else release_secret(text)
        with self.server.lock:
            code, reply = self.server.respond(self.command, url.path, dict(urllib.parse.parse_qsl(url.query)), body)
        self.send_response(code)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        # Helm drops its open requests when it is done.
        with contextlib.suppress(ConnectionError):
            self.wfile.write(json.dumps(reply).encode() if reply else b"")

    do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = serve

    def log_message(self, format: str, *args: Any) -> None:
        pass
