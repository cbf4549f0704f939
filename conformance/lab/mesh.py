"""meshgate on a cluster of `conformance/cluster`, as scripts see it: the API, its processes, what it serves."""

import http.client
import json
import os
import pathlib
import re
import ssl
import subprocess
import sys
import threading
import time

HERE = pathlib.Path(__file__).resolve().parent
SYSTEM = "meshgate-system"
GATEWAY_API = "/apis/gateway.networking.k8s.io/v1"
MERGE = "application/merge-patch+json"
# Seconds after its start at which whoever is next to lead has read everything: SETTLED in
# node/src/reconcile/kube/lease.rs, and the reading.
AHEAD = 14
LEASE = f"/apis/coordination.k8s.io/v1/namespaces/{SYSTEM}/leases/meshgate-leader"
# Of processes: ticks of the clock in /proc.
TICKS = os.sysconf("SC_CLK_TCK")


def settings():
    """What settings.sh says."""
    names = ["state", "prefix", "bin", "control_ip", "nodes", "net", "lb_cidr", "images", "cni", "proxy_mode"]
    script = '. "$0"; for name; do echo "$name=${!name}"; done'
    said = subprocess.run(["bash", "-c", script, HERE / "settings.sh", *names], check=True, stdout=subprocess.PIPE, text=True)
    return dict(line.split("=", 1) for line in said.stdout.splitlines())


def until(what, good, within=60, pause=0.01):
    """Waits until `good()` is true, and returns that."""
    end = time.monotonic() + within
    while True:
        found = good()
        if found:
            return found
        if time.monotonic() > end:
            sys.exit(f"not within {within} s: {what}")
        time.sleep(pause)


class Report:
    """One line for each thing that must hold."""

    def __init__(self, slack):
        self.slack, self.failures = slack, 0

    def holds(self, what, good, why=""):
        self.failures += not good
        print(f"{'ok  ' if good else 'FAIL'}  {what}{f': {why}' if why and not good else ''}", flush=True)

    def within(self, what, took, bar):
        self.holds(f"{what}: {took:.2f} s, at most {bar:g}", took <= bar * self.slack)

    def none_failed(self, what, load, names=None):
        failed, count = load.failed(names), sum(load.answered[name] for name in names or load.answered)
        self.holds(f"{what}: {len(failed)} of {count + len(failed)} requests failed", not failed, "; ".join(failed[:5]))


class Client:
    """One kept connection."""

    def __init__(self, address, port, timeout=10, tls=None):
        self.where, self.timeout, self.tls, self.connection = (address, port), timeout, tls, None

    def close(self):
        if self.connection:
            self.connection.close()
        self.connection = None

    def send(self, method, path, body=None, headers=None):
        """(status, headers, body). A kept connection that the server has closed meanwhile is no failure: as every
        client does, it asks again on a new one."""
        for kept in (self.connection is not None, False):
            try:
                if self.connection is None:
                    kind = http.client.HTTPSConnection if self.tls else http.client.HTTPConnection
                    self.connection = kind(*self.where, timeout=self.timeout, **({"context": self.tls} if self.tls else {}))
                self.connection.request(method, path, body, headers or {})
                answer = self.connection.getresponse()
                return answer.status, answer.headers, answer.read()
            except (OSError, http.client.HTTPException) as error:
                self.close()
                ended = isinstance(error, (ConnectionResetError, BrokenPipeError, ssl.SSLEOFError, http.client.RemoteDisconnected))
                if not (kept and ended):
                    raise


class Lab:
    """The cluster."""

    def __init__(self):
        said = settings()
        self.state, self.bin, self.images = (pathlib.Path(said[name]) for name in ("state", "bin", "images"))
        self.prefix, self.control = said["prefix"], said["control_ip"]
        self.cni = said["cni"]
        self.has_kube_proxy = said["proxy_mode"] != "none"
        self.nodes = {f"node{n}": f"{said['net']}.1{n}" for n in range(1, int(said["nodes"]) + 1)}
        self.environment = {**os.environ, "KUBECONFIG": str(self.state / "pki/admin.kubeconfig")}
        self.own = threading.local()
        if not (self.state / "settings").exists():
            sys.exit("no cluster is up: conformance/cluster up && conformance/install")
        self.tls = ssl.create_default_context(cafile=self.state / "pki/ca.crt")
        self.tls.load_cert_chain(self.state / "pki/admin.crt", self.state / "pki/admin.key")

    def run(self, *command, text=None, check=True):
        """What a command prints; it ends this program when it fails."""
        done = subprocess.run([str(word) for word in command], input=text, env=self.environment, text=True, stdout=subprocess.PIPE,
                              stderr=subprocess.PIPE, check=False)
        if check and done.returncode:
            sys.exit(f"{' '.join(map(str, command))}: {done.stderr.strip() or done.stdout.strip()}")
        return done.stdout.strip()

    def cluster(self, *words, text=None, check=True):
        return self.run(HERE.parent / "cluster", *words, text=text, check=check)

    def kubectl(self, *words, text=None, check=True):
        return self.run(self.bin / "kubectl", *words, text=text, check=check)

    def api(self, method, path, body=None, kind="application/json", good=(200, 201, 202, 409)):
        """An answer of the API server, as JSON where it is."""
        if not hasattr(self.own, "client"):
            self.own.client = Client(self.control, 6443, timeout=30, tls=self.tls)
        text = None if body is None else json.dumps(body)
        status, headers, answer = self.own.client.send(method, path, text, {"Content-Type": kind})
        if status not in good:
            raise RuntimeError(f"{method} {path}: {status} {answer[:300]!r}")
        return json.loads(answer) if "json" in headers.get("Content-Type", "") else answer.decode()

    def applies_service_routes(self):
        """Not if Cilium replaces a Service's address when a pod calls connect(), before meshgate sees it."""
        if self.cni != "cilium":
            return True
        config = self.api("GET", "/api/v1/namespaces/kube-system/configmaps/cilium-config")["data"]
        return "true" not in (config["kube-proxy-replacement"], config["bpf-lb-sock"]) or config.get("bpf-lb-sock-hostns-only") == "true"

    def answers(self):
        """Does the API server?"""
        try:
            return self.api("GET", "/readyz") == "ok"
        except (OSError, RuntimeError, http.client.HTTPException):
            return False

    def answered(self, verb, subresource=""):
        """How many requests the API server has answered, by resource."""
        found, wanted = {}, (f'verb="{verb}"', f'subresource="{subresource}"')
        for line in self.api("GET", "/metrics").splitlines():
            if line.startswith("apiserver_request_total{") and all(label in line for label in wanted):
                resource = re.search(r'[{,]resource="([^"]*)"', line)[1]
                found[resource] = found.get(resource, 0) + int(float(line.rsplit(" ", 1)[1]))
        return found

    def lists(self):
        return self.answered("LIST")

    def each(self, calls, threads=8):
        """Makes many calls to the API server: (method, path, body, kind)."""
        todo, lock, failed = iter(calls), threading.Lock(), []

        def work():
            while not failed:
                with lock:
                    call = next(todo, None)
                if call is None:
                    return
                try:
                    self.api(*call)
                except Exception as error:  # told by who waits
                    failed.append(error)

        workers = [threading.Thread(target=work) for _ in range(threads)]
        [worker.start() for worker in workers]
        [worker.join() for worker in workers]
        if failed:
            sys.exit(f"the API server: {failed[0]}")

    # Processes.

    def processes(self, role):
        """Process ids of gateways by node, or of reconcilers by pod. Of several on a node, the newest."""
        found = []
        for folder in pathlib.Path("/proc").glob("[0-9]*"):
            try:
                if f"--config=/etc/meshgate/config/{role}.yaml" not in (folder / "cmdline").read_text().split("\0"):
                    continue
                if f"/{self.prefix}/" not in (folder / "cgroup").read_text():
                    continue
                named = re.search(r"(?:^|\0)MESHGATE_NODE=([^\0]*)", (folder / "environ").read_text())
                if named:
                    found.append((self.started(folder.name), named[1], int(folder.name)))
            except OSError:  # it has ended
                continue
        return {name: pid for _, name, pid in sorted(found)}

    def started(self, pid):
        """When a process was, in seconds since the machine's start."""
        return int(pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(") ", 1)[1].split()[19]) / TICKS

    def memory(self, pid):
        """(now, at most) in MB."""
        status = pathlib.Path(f"/proc/{pid}/status").read_text()
        return tuple(int(re.search(rf"{name}:\s+(\d+)", status)[1]) / 1024 for name in ("VmRSS", "VmHWM"))

    def ready(self, node):
        """Does the node's gateway say that it is?"""
        try:
            return Client(self.nodes[node], 15020, timeout=1).send("GET", "/readyz")[0] == 200
        except (OSError, http.client.HTTPException):
            return False

    def holder(self):
        """The process that holds the Lease: its pod, a slash, and more; empty for none."""
        return self.api("GET", LEASE, good=(200, 404)).get("spec", {}).get("holderIdentity", "")

    def leader(self):
        """The pod of that process."""
        return self.holder().split("/")[0]

    def end_leader(self, number):
        """Sends a signal to it. Returns what tells whether another process leads."""
        holder = self.holder()
        os.kill(self.processes("reconciler")[holder.split("/")[0]], number)
        return lambda: self.holder() not in ("", holder)

    def ahead(self):
        """Waits until whoever is next to lead has read everything. A leader that was ended may take half a minute to
        start again, and is next then."""
        def since(pid):
            return time.clock_gettime(time.CLOCK_BOOTTIME) - self.started(pid)

        def both():
            pids = self.processes("reconciler").values()
            return len(pids) > 1 and all(since(pid) >= AHEAD for pid in pids)

        until("two reconcilers that have settled", both, 120, pause=0.5)

    def settled(self):
        """Waits until all of meshgate is ready and somebody leads."""
        for part in ("daemonset/meshgate-gateway", "deployment/meshgate-reconciler"):
            self.kubectl("-n", SYSTEM, "rollout", "status", part, "--timeout=420s")
        until("a leader", lambda: self.leader() in self.processes("reconciler"))


class Site:
    """A Gateway in a namespace of its own, with pods on all nodes, and a redirect that is edited."""

    def __init__(self, lab, namespace):
        self.lab, self.namespace, self.version = lab, namespace, 0
        try:
            self.make()
        except BaseException:
            self.remove()
            raise

    def make(self):
        lab, namespace = self.lab, self.namespace
        lab.kubectl("delete", "namespace", namespace, "--ignore-not-found", "--timeout=120s")
        lab.cluster("load", lab.images / "web.tar")
        lab.kubectl("create", "namespace", namespace)
        lab.kubectl("-n", namespace, "apply", "-f", "-", text=(HERE.parent / "manifests/web.yaml").read_text())
        lab.api("POST", f"{GATEWAY_API}/namespaces/{namespace}/gateways", self.gateway("web"))
        self.route("web", ["web.test"], {"backendRefs": [{"name": "web", "port": 80}]})
        self.route("edited", ["edited.test"], self.redirect(0))
        lab.kubectl("-n", namespace, "rollout", "status", "deployment/web", "--timeout=120s")
        lab.kubectl("-n", namespace, "wait", "--for=condition=Programmed", "gateway/web", "--timeout=60s")
        self.address = lab.api("GET", f"{GATEWAY_API}/namespaces/{namespace}/gateways/web")["status"]["addresses"][0]["value"]
        service = lab.api("GET", f"/api/v1/namespaces/{namespace}/services/meshgate-web")
        # Where each node serves it itself.
        self.port = service["spec"]["ports"][0]["targetPort"]
        self.asked = {node: Client(address, self.port, timeout=2) for node, address in lab.nodes.items()}
        self.live()

    def gateway(self, name):
        return {"apiVersion": "gateway.networking.k8s.io/v1", "kind": "Gateway", "metadata": {"name": name}, "spec": {
            "gatewayClassName": "meshgate", "listeners": [{"name": "http", "port": 80, "protocol": "HTTP"}]}}

    def redirect(self, version):
        return {"filters": [{"type": "RequestRedirect", "requestRedirect": {"hostname": f"v{version}.test", "statusCode": 302}}]}

    def routes(self):
        return f"{GATEWAY_API}/namespaces/{self.namespace}/httproutes"

    def route(self, name, hostnames, rule):
        self.lab.api("POST", self.routes(), self.object(name, hostnames, rule))

    def object(self, name, hostnames, rule):
        return {"apiVersion": "gateway.networking.k8s.io/v1", "kind": "HTTPRoute", "metadata": {"name": name},
                "spec": {"parentRefs": [{"name": "web"}], "hostnames": hostnames, "rules": [rule]}}

    def edit(self):
        """Edits the redirect. Returns when the write began."""
        self.version += 1
        begun = time.monotonic()
        self.lab.api("PATCH", f"{self.routes()}/edited", {"spec": {"rules": [self.redirect(self.version)]}}, MERGE)
        return begun

    def shown(self, node, host="edited.test"):
        """The version that a node serves; -1 while it serves none."""
        try:
            location = self.asked[node].send("GET", "/", None, {"Host": host})[1].get("Location", "")
        except (OSError, http.client.HTTPException):
            return -1
        found = re.match(r"http://v(\d+)\.test", location)
        return int(found[1]) if found else -1

    def answers(self, node):
        """Does a pod, through a node?"""
        try:
            return self.asked[node].send("GET", "/", None, {"Host": "web.test"})[0] == 200
        except (OSError, http.client.HTTPException):
            return False

    def live(self, within=60):
        """Waits until every node serves the last edit; returns when the last one did."""
        for node in self.lab.nodes:
            until(f"edit {self.version} on {node}", lambda: self.shown(node) >= self.version, within, pause=0.0005)
        return time.monotonic()

    def takeover(self, number):
        """Sends a signal to the leader and edits on until another one leads; the longest that an edit took. Whoever is
        next has had the time to read everything: two leaders lost within seconds are another question."""
        self.lab.ahead()
        another, longest, over = self.lab.end_leader(number), 0.0, False
        while not over:
            over = another()
            longest = max(longest, -self.edit() + self.live())
        return longest

    def remove(self):
        self.lab.kubectl("delete", "namespace", self.namespace, "--timeout=120s", check=False)


class Load:
    """Steady requests, each of which must be answered by a pod. `targets` are (name, address, port)."""

    PERIOD = 0.02
    # So many requests a connection: both kept ones and new ones are tried.
    KEPT = 8

    def __init__(self, targets, timeout=5):
        self.failures, self.answered, self.over = [], dict.fromkeys((name for name, _, _ in targets), 0), False
        self.threads = [threading.Thread(target=self.work, args=(*target, timeout), daemon=True) for target in targets]

    def __enter__(self):
        [thread.start() for thread in self.threads]
        until("an answer to everybody", lambda: all(self.answered.values()), 30)
        return self

    def __exit__(self, *_):
        self.over = True
        [thread.join() for thread in self.threads]

    def work(self, name, address, port, timeout):
        client, count = Client(address, port, timeout), 0
        while not self.over:
            begun, count = time.monotonic(), count + 1
            try:
                status, _, body = client.send("GET", "/", None, {"Host": "web.test"})
                wrong = None if status == 200 else f"{status} {body[:80]!r}"
            except (OSError, http.client.HTTPException) as error:
                wrong = repr(error)
            if wrong:
                self.failures.append((name, begun, time.monotonic(), wrong))
            else:
                self.answered[name] += 1
            if count % self.KEPT == 0:
                client.close()
            time.sleep(max(0.0, begun + self.PERIOD - time.monotonic()))

    def failed(self, names=None):
        """Failures, in words; of some targets only."""
        found = [failure for failure in self.failures if names is None or failure[0] in names]
        return [f"{name} after {1000 * (end - begun):.0f} ms: {why}" for name, begun, end, why in found]
