"""A real API server with RBAC and without nodes, in namespaces of its own. This process runs the chart's Jobs in place of a kubelet."""

import argparse
import contextlib
import functools
import json
import os
import ssl
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from mesh import Client
from testkit import Failure, namespaces
from testkit.objects import Object, make
from testkit.polling import wait_until
from testkit.process import Process, output

ROOT = Path(__file__).resolve().parents[2]
CHART = ROOT / "manifests/chart"
PROGRAMS = Path(os.environ.get("MESHGATE_LAB_CACHE", Path.home() / ".cache/meshgate/conformance"), "bin")
SYSTEM = "meshgate-system"
# On the loopback interface. Kubernetes accepts no endpoint in 127.0.0.0/8.
ADDRESS = "10.88.0.1"
PORT = 6443
POD_ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
Result = subprocess.CompletedProcess[str]


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--bin", type=Path, required=True, metavar="DIR", help="holds `meshgate` and `meshctl`")
    parser.add_argument("--keep", action="store_true", help="keep the logs")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)


def checked(result: Result) -> str:
    if result.returncode:
        raise Failure(f"{result.args} failed:\n{result.stdout}{result.stderr}")
    return result.stdout


class ApiServer:
    def __init__(self, folder: Path, programs: Path) -> None:
        self.folder = folder
        self.certificate = folder / "apiserver.crt"
        self.environment = {
            "PATH": f"{programs.resolve()}:{PROGRAMS}:{os.environ['PATH']}",
            "HOME": str(folder),
            "KUBECONFIG": str(self.kubeconfig("admin", "admin")),
        }
        # The output of each Job that has run, by its UID.
        self.job_logs: dict[str, str] = {}

    @functools.cached_property
    def client(self) -> Client:
        return Client(ADDRESS, PORT, timeout=120, tls=ssl.create_default_context(cafile=self.certificate))

    def request(self, method: str, path: str, body: Object) -> None:
        """Writes without the cost of starting kubectl. A PATCH is a merge patch. Only one thread at a time may call it."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        status, _, text = self.client.send(method, path, json.dumps(body).encode(), {"Authorization": "Bearer admin", "Content-Type": kind})
        if status >= 300:
            raise Failure(f"{method} {path} got status {status}: {text[:300]!r}")

    def kubeconfig(self, name: str, token: str) -> Path:
        file = self.folder / f"{name}.kubeconfig"
        file.touch(0o600)
        file.write_text(json.dumps({
            "clusters": [{"name": "test", "cluster": {"server": f"https://{ADDRESS}:{PORT}", "certificate-authority": str(self.certificate)}}],
            "users": [{"name": "test", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": SYSTEM}}],
            "current-context": "test",
        }))
        return file

    def run(self, *command: object, text: str = "") -> Result:
        return subprocess.run(list(map(str, command)), input=text, env=self.environment, capture_output=True, text=True, timeout=300, check=False)

    def kubectl(self, *words: object, text: str = "") -> str:
        return checked(self.run("kubectl", *words, text=text))

    def get(self, *words: str) -> Object:
        return json.loads(self.kubectl("get", "--output=json", *words))

    def apply(self, *objects: Object) -> None:
        self.kubectl("apply", "--server-side", "--filename=-", text=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))

    def token(self, account: str) -> str:
        return self.kubectl("create", "token", account).strip()

    def helm(self, program: object, *words: object, values: Object | None = None) -> Result:
        """Runs Helm, and the Jobs that it creates."""
        command = [str(word) for word in (program, f"--namespace={SYSTEM}", "--timeout=120s", *words)]
        if values is not None:
            (self.folder / "values.json").write_text(json.dumps(values))
            command.append(f"--values={self.folder}/values.json")
        with subprocess.Popen(command, env=self.environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as helm:
            while True:
                try:
                    stdout, stderr = helm.communicate(timeout=1)
                    return subprocess.CompletedProcess(command, helm.returncode, stdout, stderr)
                except subprocess.TimeoutExpired:
                    for job in self.get("jobs")["items"]:
                        if job["metadata"]["uid"] not in self.job_logs:
                            self.run_job(job)

    def run_job(self, job: Object) -> None:
        """Runs the Job's arguments once, with the token of its account, and writes its status."""
        pod = job["spec"]["template"]["spec"]
        (POD_ACCOUNT / "token").write_text(self.token(pod["serviceAccountName"]))
        arguments = [word.replace("$$", "$") for word in pod["containers"][0]["args"]]
        result = self.run("env", f"KUBERNETES_SERVICE_HOST={ADDRESS}", f"KUBERNETES_SERVICE_PORT={PORT}", "meshgate", *arguments)
        self.job_logs[job["metadata"]["uid"]] = result.stdout + result.stderr
        time = job["metadata"]["creationTimestamp"]
        conditions = ("FailureTarget", "Failed") if result.returncode else ("SuccessCriteriaMet", "Complete")
        status = {"startTime": time, "conditions": [{"type": name, "status": "True"} for name in conditions]}
        status |= {"failed": 1} if result.returncode else {"succeeded": 1, "completionTime": time}
        self.kubectl("patch", "job", job["metadata"]["name"], "--subresource=status", "--type=merge", "--patch", json.dumps({"status": status}))


@contextlib.contextmanager
def api_server(options: argparse.Namespace, *resources: str) -> Iterator[ApiServer]:
    """Runs the calling script again in new namespaces, and there starts a server that has these resources of the Gateway API."""
    lab = PROGRAMS / "meshgate-lab"
    if not lab.exists():
        sys.exit(f"{lab} is missing: run `conformance/cluster build`")
    folder = options.inside or sys.exit(namespaces.rerun_isolated(options.keep))
    namespaces.prepare_isolated(folder, options.bin / "meshgate")
    output(["mount", "-t", "tmpfs", "tmpfs", "/var/run"])
    output(["ip", "link", "set", "lo", "up"])
    output(["ip", "address", "add", ADDRESS, "dev", "lo"])
    output(["openssl", "genrsa", "-out", folder / "accounts.key", 2048])
    (folder / "tokens.csv").write_text("admin,admin,1,system:masters\n")
    flags = [
        "--etcd-servers=http://127.0.0.1:2379", f"--advertise-address={ADDRESS}", f"--secure-port={PORT}", f"--cert-dir={folder}",
        f"--token-auth-file={folder}/tokens.csv", "--authorization-mode=RBAC", "--service-cluster-ip-range=10.96.0.0/16",
        "--service-account-issuer=https://test", f"--service-account-key-file={folder}/accounts.key",
        f"--service-account-signing-key-file={folder}/accounts.key", "--disable-admission-plugins=ServiceAccount",
    ]
    server = ApiServer(folder, options.bin)
    with (Process([lab, "etcd", f"--data-dir={folder}/etcd", "--unsafe-no-fsync"], folder / "etcd.log") as etcd,
          Process([lab, "kube-apiserver", *flags], folder / "kube-apiserver.log") as process):
        wait_until("get ready", lambda: server.run("kubectl", "get", "--raw=/readyz").stdout == "ok", [process, etcd], 180, 1)
        POD_ACCOUNT.mkdir(parents=True)
        (POD_ACCOUNT / "ca.crt").symlink_to(server.certificate)
        (POD_ACCOUNT / "namespace").write_text(SYSTEM)
        server.apply(make("v1", "Namespace", SYSTEM))
        server.kubectl("create", *(f"--filename={ROOT}/manifests/crds/gateway.networking.k8s.io_{name}.yaml" for name in resources))
        server.kubectl("wait", "--for=condition=Established", "crds", "--all")
        yield server
