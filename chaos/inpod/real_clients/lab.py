"""The four ways from a client to a pod. Each running script has its own pods and Service for each way."""

import dataclasses
import itertools
import json
import signal
import threading

from inpod.client import Target, get
from inpod.cluster import Cluster
from inpod.node import Process
from inpod.pod import Pod
from inpod.real_clients import programs
from inpod.real_clients.driver import Driver
from inpod.real_clients.script import Script
from testkit import Failure, metrics, objects, polling
from testkit.objects import Object
from testkit.tls import self_signed

HOST = "app.test"
# go/pod/main.go has these ports too. `grpc-limited` allows 100 streams on a connection, as many servers do.
# `grpc-pinged` allows frequent pings. The other servers keep their defaults.
PORTS = {"grpc": 7100, "grpc-limited": 7101, "grpc-pinged": 7106, "http": 7102, "h2c": 7103}
HTTPS_PORT = 7104
CONTROL = Target("http", "127.0.0.1", 7105)
CONTROL_SECONDS = 60
# Linux divides CPU time by session, which stands in for containers here. Among hundreds of the clients' threads, a peer would get so
# little of it that a QUIC handshake outlasts Chromium's 4 s.
OWN_CPU_SHARE = "setsid"


@dataclasses.dataclass(frozen=True)
class Way:
    name: str
    # Where the pods are. Clients are on node 1.
    namespace: str
    node: int
    has_gateway: bool = False

    def takes(self, script: Script) -> bool:
        """An implicit route needs plain text, and Chromium has HTTP/2 and HTTP/3 only with TLS."""
        return self is not IMPLICIT or script.client != "chromium" or script.transport == "http/1.1"

    def drains_last(self, script: Script) -> bool:
        """Whether a replaced pod drains only after the script. Chromium can lose a request when a pod begins to drain."""
        return self is DIRECT and script.client == "chromium"


DIRECT = Way("direct", "legacy", 2)
IMPLICIT = Way("implicit", "vault", 2)
WAYS = (DIRECT, Way("one-node", "legacy", 1, has_gateway=True), Way("two-nodes", "legacy", 2, has_gateway=True), IMPLICIT)


def open_calls(server: Process) -> list[int]:
    """A pod that has exited has none."""
    status, counts = polling.poll(lambda: get(server.netns, CONTROL, "/"), CONTROL_SECONDS,
                                  until=lambda response: response[0] == 200 or not server.running)
    if status != 200 and server.running:
        raise server.failure("does not respond")
    return [*map(int, json.loads(counts))] if status == 200 else []


def endpoint(pod: Pod) -> Object:
    return objects.endpoint(pod.address(4), pod.node.name, targetRef={"kind": "Pod", "namespace": pod.namespace, "name": pod.name})


class Backend:
    """A Service with one endpoint, and a spare pod for the next rollout."""

    def __init__(self, lab: Lab, client: str, way: Way, job: int) -> None:
        self.lab = lab
        self.client = client
        self.way = way
        self.name = f"{client}-{way.name}-{job}"
        self.key = f"{way.namespace}/{self.name}"
        self.address = f"10.96.2.{next(lab.service_numbers)}"
        self.pod, self.spare = (lab.cluster.add_pod(f"{self.key}-{letter}", lab.cluster.nodes[way.node - 1]) for letter in "ab")
        command = [*map(str, (programs.pod(), lab.certificate.chain, lab.certificate.key))]
        self.servers = {pod: Process(pod.netns, lab.cluster.folder / f"pod-{pod.name}.log", command) for pod in (self.pod, self.spare)}
        self.ports = {name: port for name, port in PORTS.items() if name.startswith("grpc") != (client == "chromium")}
        # The Gateway's port, by the name of the pod's port and the listener's protocol.
        self.listeners = {key: next(lab.listener_ports) for key in itertools.product(self.ports, ("HTTP", "HTTPS")) if way.has_gateway}

    def objects(self) -> list[Object]:
        ports: list[Object] = [{"name": name, "port": port, "appProtocol": "http" if name == "http" else "kubernetes.io/h2c"}
                               for name, port in self.ports.items()]
        endpoints = [endpoint(self.pod)]
        if self.servers[self.spare].running:
            endpoints.append(endpoint(self.spare) | {"conditions": {"ready": False, "serving": True, "terminating": True}})
        found = [
            objects.make("v1", "Service", self.key, spec={"clusterIP": self.address, "ports": ports}),
            objects.endpoint_slice(self.key, ports, endpoints),
        ]
        for (name, _), port in self.listeners.items():
            kind = "GRPCRoute" if name.startswith("grpc") else "HTTPRoute"
            parents = [{"name": self.client, "port": port}]
            found.append(objects.route(f"{self.key}-{port}", parents, [objects.forward(self.name, PORTS[name])], kind))
        return found

    def destination(self, script: Script) -> Object:
        """The fields of the command `connect`."""
        is_secure = script.transport in ("h2", "h3")
        if self.way.has_gateway:
            port = self.listeners[script.backend, "HTTPS" if is_secure else "HTTP"]
            return {"target": f"{self.lab.gateways[self.client]}:{port}", "transport": script.transport}
        if script.client == "chromium" and is_secure:
            # HTTP/3 must behave like the pod's HTTP/2.
            return {"target": f"{self.address}:{HTTPS_PORT}", "transport": "h2"}
        return {"target": f"{self.address}:{PORTS[script.backend]}", "transport": "h2c" if is_secure else script.transport}

    def start_spare(self) -> None:
        """Makes the spare pod the endpoint, once it listens."""
        server = self.servers[self.spare]
        server.kill()
        server.start()
        polling.wait_until("listen", lambda: get(server.netns, CONTROL, "/")[0] == 200, [server])
        self.pod, self.spare = self.spare, self.pod

    def roll_out(self, script: Script) -> None:
        """The old pod is listed as terminating, and starts to drain when the proxies have dropped it, as after a preStop hook."""
        with self.lab.publishing:
            self.start_spare()
            self.lab.publish()
        if not self.way.drains_last(script):
            self.drain()

    def drain(self) -> None:
        """Starts the graceful shutdown of the old pod, if there is one."""
        self.servers[self.spare].signal(signal.SIGTERM)

    def open_calls(self) -> set[int]:
        """The numbers of the calls that the pod and its draining predecessor are serving."""
        self.servers[self.pod].check_running()
        return {call for server in self.servers.values() for call in open_calls(server)}

    def leftovers(self, calls: set[int]) -> str:
        """What the pods still do after these calls have ended."""
        if calls & self.open_calls():
            return "calls stay open at the pod"
        return "the old pod cannot finish its drain" if self.servers[self.spare].running else ""

    def routed_requests(self) -> float:
        """How many requests have taken the implicit route, instead of being relayed."""
        return self.lab.metric("meshgate_mesh_requests_total", f'service="{self.key}"')


class Lab:
    def __init__(self, cluster: Cluster, clients: list[str], ways: list[Way], jobs: int) -> None:
        self.cluster = cluster
        self.certificate = self_signed(cluster.folder, HOST)
        # The address of each client's Gateway on node 1. Gateways are numbered by name, after the cluster's own.
        self.gateways = {client: f"127.1.{number}.1" for number, client in enumerate(sorted(clients), start=2)}
        self.listener_ports = itertools.count(9000)
        self.service_numbers = itertools.count(1)
        self.publishing = threading.Lock()
        self.start_mesh()
        self.backends = {key: Backend(self, *key) for key in itertools.product(clients, ways, range(jobs))}
        for backend in self.backends.values():
            backend.start_spare()
        self.publish()
        cluster.wait_for_rules()
        ports = [port for client in clients for port in self.listeners(client)]
        cluster.wait("the Gateways listen", lambda: [port for port in ports if not cluster.nodes[0].netns.tcp_listeners(port)])
        self.drivers: dict[tuple[str, Way], Driver] = {}
        for client in clients:
            self.start_client(client, ways)
        for driver in self.drivers.values():
            driver.wait_until_ready()

    def listeners(self, client: str) -> dict[int, str]:
        """The protocol of each port of a client's Gateway."""
        return {port: protocol for backend in self.backends.values() if backend.client == client
                for (_, protocol), port in backend.listeners.items()}

    def start_mesh(self) -> None:
        cluster = self.cluster
        for node in cluster.nodes:
            config = node.peer.log.with_suffix(".json")
            config.write_text(json.dumps({**json.loads(config.read_text()), "http3": True}))
            node.peer.command.insert(0, OWN_CPU_SHARE)
        cluster.services.clear()
        cluster.restore()
        cluster.wait_for_tunnels()
        cluster.namespace_labels[IMPLICIT.namespace] = {"meshgate.dev/http": "enabled"}
        cluster.nodes[0].netns.ip(f"route add 10.96.2.0/24 via {cluster.nodes[1].addresses[0]}")

    def start_client(self, client: str, ways: list[Way]) -> None:
        """Starts one process in the network of node 1, and one in an enrolled pod."""
        folder = self.cluster.folder
        command = [OWN_CPU_SHARE, "env", f"TMPDIR={folder}", *programs.command(client), self.certificate.chain, HOST]
        if client == "chromium":
            gateway = self.gateways[client]
            command += [f"--host-resolver-rules=MAP {HOST} {gateway}, MAP * ~NOTFOUND, EXCLUDE {gateway}, EXCLUDE 10.96.2.*",
                        "--origin-to-force-quic-on=" + ",".join(f"{HOST}:{port}" for port in self.listeners(client))]
        outside = Driver(command, self.cluster.nodes[0].netns, folder / f"{client}.log")
        enrolled = self.cluster.pods[f"{IMPLICIT.namespace}/client"].netns
        for way in ways:
            self.drivers[client, way] = Driver(command, enrolled, folder / f"{client}-enrolled.log") if way is IMPLICIT else outside

    def publish(self) -> None:
        """Returns when every way leads to the current endpoints. The direct way has only NAT, as kube-proxy sets it up."""
        items = [item for backend in self.backends.values() for item in backend.objects()]
        for client in self.gateways:
            if listeners := [objects.listener(f"port-{port}", port, protocol) for port, protocol in self.listeners(client).items()]:
                items.append(objects.gateway(f"legacy/{client}", listeners))
        self.cluster.policies = [*items, objects.tls_secret("legacy/tls", self.certificate)]
        self.cluster.publish()
        rules = [f"ip daddr {one.address} dnat to {one.pod.address(4)}" for one in self.backends.values() if one.way is DIRECT]
        self.cluster.nodes[0].netns.nft("\n".join([
            "add table ip direct", "flush table ip direct",
            "table ip direct { chain services { type nat hook output priority -100;", *rules, "}", "}",
        ]))
        self.cluster.wait_for_objects()

    def metric(self, name: str, label: str) -> float:
        """A sum of series of the clients' node. A failed scrape is an error, because a zero could pass a check."""
        node = self.cluster.nodes[0]
        status, text = polling.poll(lambda: node.get("/metrics"), CONTROL_SECONDS, until=lambda response: response[0] == 200)
        if status != 200:
            raise node.peer.failure("serves no metrics")
        return metrics.total(metrics.parse("\n".join(line for line in text.splitlines() if label in line)), name)

    def check_peers(self) -> None:
        """Fails for what no client sees: a task that has panicked, and a Gateway that has bypassed the tunnel."""
        for process in self.cluster.processes():
            with process.log.open(errors="replace") as log:
                if panic := next((line for line in log if "panicked" in line), None):
                    raise Failure(f"{process.log.stem} has panicked: {panic}")
        picks = {via: self.metric("meshgate_picks_total", f'via="{via}"') for via in ("tunnel", "direct", "fallback")}
        # A stalled machine causes a few fallbacks.
        if picks["direct"] + picks["fallback"] > picks["tunnel"] / 100:
            raise Failure(f"calls to the other node have bypassed the tunnel: {picks}")
