"""Namespaces and pods of the test cluster, and a view into their networks."""

import contextlib
import dataclasses
import os
import pathlib
import signal
import socket
import subprocess
from collections.abc import Callable, Iterator
from typing import Any

from mesh import MERGE, SYSTEM, Lab, until
from testkit import namespaces, objects

LABEL = "meshgate.dev/mesh"
WEB_IMAGE = "meshgate-lab.test/web:1"
WEB_PORT = 8080
CNI_CONFIG = "10-pods.conflist"
DAEMONSETS = ("meshgate-gateway", "meshgate-helper")

Json = dict[str, Any]


@contextlib.contextmanager
def paused(pid: int) -> Iterator[None]:
    """Keeps a process stopped."""
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def processes(cgroup: str, matches: Callable[[list[str]], bool]) -> list[int]:
    """Returns the processes that have a text in their cgroup's path and a matching command line."""
    found = []
    for folder in pathlib.Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has ended
            if cgroup in (folder / "cgroup").read_text() and matches((folder / "cmdline").read_text().split("\0")):
                found.append(int(folder.name))
    return found


def helper_pid(lab: Lab, node: str) -> int:
    """Returns the helper that serves a node. During a rollout there are two, so it waits for the old one to exit."""
    def only_helper() -> int | None:
        found = processes(f"/{lab.prefix}/{node}/pods", lambda words: words[1:2] == ["helper"])
        return found[0] if len(found) == 1 else None

    return until(f"{node} has exactly one helper", only_helper, 60, 0.2)


def replace_daemonsets(lab: Lab) -> None:
    """Restarts gateways and helpers together, and waits until the old pods are gone."""
    def pods() -> set[str]:
        return set(lab.kubectl("-n", SYSTEM, "get", "pods", "-o", "name", "--selector", f"app.kubernetes.io/name in ({','.join(DAEMONSETS)})").split())

    old = pods()
    lab.kubectl("-n", SYSTEM, "rollout", "restart", "daemonset", *DAEMONSETS)
    for name in DAEMONSETS:
        lab.kubectl("-n", SYSTEM, "rollout", "status", f"daemonset/{name}", "--timeout=420s")
    until("the old pods are gone", lambda: not old & pods(), 300, 2)


def machine_pid(lab: Lab, machine: str) -> int:
    """Returns a process in a machine's network namespace."""
    return processes(f"/{lab.prefix}/{machine}/init", lambda words: words[0] == "sleep")[0]


def node_folder(lab: Lab, node: str) -> pathlib.Path:
    """The folder of a node's CNI configuration, plugins and static pods, as this machine sees it."""
    return lab.state / node / "var/lib" / lab.prefix


def original_cni_config(lab: Lab, node: str) -> pathlib.Path:
    """A copy of the pod network's CNI file as it was without meshgate. It has the name of the file in net.d."""
    return next(node_folder(lab, node).glob("*.conflist"))


def accepts(address: str, port: int = WEB_PORT, timeout: float = 1) -> bool:
    with contextlib.suppress(OSError), socket.create_connection((address, port), timeout):
        return True
    return False


def network_of(pid: int) -> contextlib.AbstractContextManager[None]:
    """Moves this thread, and the threads that it starts meanwhile, into the network namespace of a process."""
    return namespaces.entered(pathlib.Path(f"/proc/{pid}/ns/net"))


@contextlib.contextmanager
def services_of(lab: Lab, node: str) -> Iterator[None]:
    """Lets this process reach cluster IPs from a pod's network. Without kube-proxy, only sockets of the node's cgroup do."""
    if lab.has_kube_proxy:
        yield
        return
    root = next(path for path in map(pathlib.Path, ("/sys/fs/cgroup/unified", "/sys/fs/cgroup")) if path.exists())
    home = root / pathlib.Path("/proc/self/cgroup").read_text().split("0::/")[-1].strip()
    cgroup = root / lab.prefix / node / "test"
    cgroup.mkdir(exist_ok=True)
    (cgroup / "cgroup.procs").write_text("0")
    try:
        yield
    finally:
        (home / "cgroup.procs").write_text("0")


def pod_object(name: str, node: str, container: Json, **spec: object) -> Json:
    """Builds a pod of one container, by default of the web image. It is labeled `app: NAME`."""
    container = {"name": "main", "image": WEB_IMAGE, "imagePullPolicy": "Never", "resources": {"requests": {"cpu": "50m"}}, **container}
    return objects.make("v1", "Pod", name, {"labels": {"app": name}}, spec={
        "nodeName": node, "terminationGracePeriodSeconds": 1, "automountServiceAccountToken": False, "enableServiceLinks": False,
        "tolerations": [{"operator": "Exists"}], "containers": [container], **spec})


def web_container() -> Json:
    probe = {"httpGet": {"path": "/ready", "port": WEB_PORT}, "periodSeconds": 1, "timeoutSeconds": 5, "failureThreshold": 2}
    return {"args": ["serve"], "readinessProbe": probe}


@dataclasses.dataclass
class Pod:
    namespace: Namespace
    name: str

    def get(self) -> Json:
        return self.namespace.lab.api("GET", f"{self.namespace.path}/pods/{self.name}")

    def phase(self) -> str:
        return self.get()["status"]["phase"]

    def is_ready(self) -> bool:
        return any(entry["type"] == "Ready" and entry["status"] == "True" for entry in self.get()["status"].get("conditions", []))

    def wait(self) -> Pod:
        until(f"the pod {self.name} is ready", self.is_ready, 180, 0.3)
        return self

    def addresses(self) -> list[str]:
        return [entry["ip"] for entry in self.get()["status"].get("podIPs", [])]

    def pid(self) -> int:
        """Returns the process that holds the pod's namespaces."""
        return processes(f"pod{self.get()['metadata']['uid']}", lambda words: words[0] == "/pause")[0]

    def log(self) -> str:
        return self.namespace.lab.api("GET", f"{self.namespace.path}/pods/{self.name}/log")

    def events(self, reason: str) -> list[str]:
        path = f"{self.namespace.path}/events?fieldSelector=involvedObject.name%3D{self.name},reason%3D{reason}"
        return [event["message"] for event in self.namespace.lab.api("GET", path)["items"]]

    def run(self, *command: str) -> tuple[bool, str]:
        """Runs a program in the pod. Returns whether it succeeded, and what it printed."""
        lab = self.namespace.lab
        words = [str(lab.bin / "kubectl"), "-n", self.namespace.name, "exec", self.name, "--", *command]
        try:
            done = subprocess.run(words, env=lab.environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=60, check=False)
        except subprocess.TimeoutExpired:
            return False, "no result within 60 s"
        return done.returncode == 0, done.stdout.strip()

    def inspect(self, script: str) -> str:
        """Runs this machine's programs in the pod's network namespace."""
        return self.namespace.lab.run("nsenter", f"--net=/proc/{self.pid()}/ns/net", "sh", "-ec", script)

    def has_rules(self) -> bool:
        return bool(self.inspect("nft list tables"))

    def network_state(self) -> str:
        """Describes everything that enrollment may change."""
        # The kernel adds an IPv6 address's route only after duplicate address detection.
        until(f"the addresses of {self.name} are ready", lambda: not self.inspect("ip -6 address show tentative"), 30, 0.2)
        return self.inspect("nft list ruleset; for v in -4 -6; do ip $v rule; ip $v route show table all; done; "
                            "ss -Hlntu | awk '{print $1, $5}' | sort; sysctl net.ipv4.conf net.ipv4.ip_nonlocal_bind net.ipv4.fwmark_reflect")


def wait_for_enrollment(*pods: Pod) -> None:
    for pod in pods:
        until(f"the pod {pod.name} has capture rules", pod.has_rules, 60, 0.3)


class Namespace:
    """A namespace that exists for the length of a `with` block."""

    def __init__(self, lab: Lab, name: str, mode: str | None = None) -> None:
        self.lab, self.name, self.mode, self.path = lab, name, mode, f"/api/v1/namespaces/{name}"

    def __enter__(self) -> Namespace:
        self.lab.kubectl("delete", "namespace", self.name, "--ignore-not-found", "--timeout=180s")
        self.lab.api("POST", "/api/v1/namespaces", {"metadata": {"name": self.name, "labels": {LABEL: self.mode} if self.mode else {}}})
        self.lab.api("POST", f"{self.path}/serviceaccounts", {"metadata": {"name": "default"}})
        return self

    def __exit__(self, *_: object) -> None:
        self.lab.api("DELETE", self.path)

    def label(self, mode: str | None) -> None:
        self.lab.api("PATCH", self.path, {"metadata": {"labels": {LABEL: mode}}}, MERGE)

    def pods(self) -> list[Pod]:
        return [Pod(self, item["metadata"]["name"]) for item in self.lab.api("GET", f"{self.path}/pods")["items"]]

    def start(self, name: str, node: str, container: Json | None = None, **spec: object) -> Pod:
        """Creates a pod, by default a web server, and does not wait for it."""
        self.lab.api("POST", f"{self.path}/pods", pod_object(name, node, container or web_container(), **spec))
        return Pod(self, name)

    def expose(self, name: str, app: str, port: int, target: int | None = None, **spec: object) -> list[str]:
        """Creates a Service with a TCP and a UDP port, and returns its cluster IPs."""
        ports = [{"name": protocol.lower(), "protocol": protocol, "port": port, "targetPort": target or port} for protocol in ("TCP", "UDP")]
        spec = {"selector": {"app": app}, "ports": ports, "ipFamilyPolicy": "PreferDualStack", **spec}
        return self.lab.api("POST", f"{self.path}/services", {"metadata": {"name": name}, "spec": spec})["spec"]["clusterIPs"]
