"""The processes under test: reconcilers and gateways with the chart's configuration, and the light followers."""

import base64
import contextlib
import http.client
import json
import socket
from collections.abc import Iterable
from pathlib import Path

from api_server import SYSTEM, ApiServer
from large_cluster import shapes
from large_cluster.cluster import GATEWAY_ACCOUNT
from large_cluster.shapes import Pod
from testkit.metrics import Metrics, scrape
from testkit.objects import Object
from testkit.peers import ADMIN_PORT, SYNC_PORT
from testkit.process import Process

JOIN_PORT = 15445
RECONCILER_ADDRESSES = [str(shapes.NODE_RANGE[-3]), str(shapes.NODE_RANGE[-4])]
RECONCILER_ACCOUNT = "meshgate-reconciler"
EPOCH = "meshgate_config_applied_epoch"
# An epoch and a revision.
Head = tuple[int, int]


class Peer(Process):
    """A real reconciler or gateway."""

    def __init__(self, server: ApiServer, name: str, address: str, settings: Object, *flags: str) -> None:
        self.server, self.name, self.address = server, name, address
        folder = server.folder / name
        folder.mkdir(mode=0o700)
        config = folder / "config.json"
        own = {"node": name, "address": address, "adminAddress": address, "run": folder / "run", "state": folder / "state"}
        config.write_text(json.dumps(own | settings, default=str))
        super().__init__([server.folder / "meshgate", "run", f"--config={config}", *flags], server.folder / f"{name}.log")

    def metrics(self) -> Metrics:
        """Empty while the peer does not respond."""
        with contextlib.suppress(OSError, http.client.HTTPException):
            return scrape(self.address)
        return {}

    def head(self, scraped: Metrics | None = None) -> Head:
        found = scraped or self.metrics()
        if not found.get(EPOCH):
            raise self.failure("reports no configuration")
        return int(found[EPOCH]), int(found["meshgate_config_applied_rev"])

    def has_head(self) -> bool:
        return bool(self.metrics().get(EPOCH))

    def is_leader(self) -> bool:
        return self.metrics().get("meshgate_leader") == 1

    def meshctl(self, *words: str) -> Object:
        return json.loads(self.server.run("meshctl", f"--server={self.address}:{ADMIN_PORT}", *words, "--output=json").stdout or "{}")


def reconciler(server: ApiServer, number: int) -> Peer:
    name = f"reconciler-{number}"
    kubeconfig = server.kubeconfig(name, server.kubectl("create", "token", RECONCILER_ACCOUNT, "--duration=24h").strip())
    settings = {"roles": ["reconciler"], "kubernetes": {"kubeconfig": kubeconfig}}
    return Peer(server, name, RECONCILER_ADDRESSES[number], settings, "--enrollment")


def gateway(server: ApiServer, pod: Pod, join_at: Peer) -> Peer:
    """Does the kubelet's part: it mounts the trust ConfigMap, and a token that is bound to the pod."""
    name = shapes.node_name(pod.node)
    trust = write_files(server.folder / f"{name}-trust", server.get("configmap/meshgate-trust")["data"])
    token = server.folder / f"{name}.token"
    token.write_text(server.kubectl("create", "token", GATEWAY_ACCOUNT, "--audience=meshgate", "--duration=24h",
                                    "--bound-object-kind=Pod", f"--bound-object-name={pod.name}").strip())
    settings = {"roles": ["gateway"], "threads": 1, "ambient": {"socket": server.folder / f"{name}-helper.sock"},
                "kubernetes": {"namespace": SYSTEM, "trust": trust, "token": token, "join": f"{join_at.address}:{JOIN_PORT}"}}
    return Peer(server, name, pod.address, settings)


def write_files(folder: Path, texts: dict[str, str]) -> Path:
    folder.mkdir(mode=0o700)
    for name, text in texts.items():
        (folder / name).write_text(text)
    return folder


class Followers(Process):
    """The program bench/src/bin/followers, which describes the commands."""

    def __init__(self, server: ApiServer, program: Path, nodes: int) -> None:
        secret = server.get("secret/meshgate-ca")["data"]
        ca = write_files(server.folder / "ca", {name: base64.b64decode(value).decode() for name, value in secret.items()})
        self.socket = server.folder / "followers.sock"
        command = [program, f"--ca={ca}", f"--socket={self.socket}", f"--nodes={nodes}", f"--first-address={shapes.FIRST_NODE}"]
        super().__init__(command, server.folder / "followers.log")

    def call(self, command: object, seconds: float = 60) -> dict[str, int]:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(seconds)
            connection.connect(str(self.socket))
            connection.sendall(json.dumps(command).encode() + b"\n")
            if not (line := connection.makefile().readline()):
                raise self.failure(f"refused the command {command}")
            return json.loads(line)

    def follow(self, leader: Peer, gateways: list[Peer]) -> None:
        relays = {gateway.name: f"{gateway.address}:{SYNC_PORT}" for gateway in gateways}
        self.call({"follow": {"leader": f"{leader.address}:{SYNC_PORT}", "gateways": relays}})

    def start_nodes(self, nodes: Iterable[int]) -> None:
        self.call({"start": list(nodes)})

    def stop_nodes(self, nodes: Iterable[int]) -> None:
        self.call({"stop": list(nodes)})

    def reach(self, head: Head, seconds: float) -> bool:
        """Waits until all running followers have this head or a later one. Returns False if the time is up first."""
        with contextlib.suppress(TimeoutError):
            self.call({"reach": head}, seconds)
            return True
        return False
