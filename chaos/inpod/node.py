"""A node: its network, and the meshgate processes on it."""

import contextlib
import signal
from collections.abc import Iterator
from pathlib import Path

from inpod import client
from inpod.client import Target
from inpod.netns import Netns
from inpod.wire import LINK
from mesh import cgroup
from testkit import metrics, process
from testkit.peers import METRICS_PORT, MeshFolder, gateway_address, node_name, own_address

# Peers run as this user, without any capability.
USER = 65532
UNPRIVILEGED = ["setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups", "--bounding-set=-all", "--inh-caps=-all"]
# Helpers have only the capabilities that the manifests give them.
HELPER = ["setpriv", "--bounding-set=-all,+sys_admin,+net_admin,+net_raw,+chown,+dac_override", "--inh-caps=-all"]
# The reconciler is a process of its own on node 1, because only a pure gateway can hand over.
RECONCILER = 3
GATEWAY_PORT = 8000
# The role of a process, by the first word of its log's name.
ROLES = {"peer": "gateway", "reconciler": "reconciler", "helper": "helper"}


class Process(process.Process):
    """A program in the network of a node or pod."""

    def __init__(self, netns: Netns, log: Path, command: list[str]) -> None:
        super().__init__(command, log, netns.path)
        self.netns = netns

    def _spawn(self, command: list[str]) -> None:
        role = ROLES.get(self.log.stem.partition("-")[0])
        super()._spawn([*cgroup.role_wrapper(role, self.log.stem), *command] if role else command)

    def use(self, program: Path) -> None:
        """From its next start on, runs another meshgate binary, whose file must have that name too."""
        self.command = [str(program) if word.endswith("/meshgate") else word for word in self.command]

    @contextlib.contextmanager
    def stopped(self) -> Iterator[None]:
        if self.child is not None:
            process.stop(self.child)
        try:
            yield
        finally:
            self.signal(signal.SIGCONT)

    def anonymous_kib(self) -> int:
        return int((self.proc / "smaps_rollup").read_text().split("Anonymous:")[1].split()[0])


class Node:
    """In directory mode the peer of node N has the addresses 127.N.0.0/16, so these are routed over the link."""

    def __init__(self, folder: Path, number: int) -> None:
        self.number = number
        self.name = node_name(number)
        self.root = folder
        self.folder = folder / self.name
        self.pod_folder = self.folder / "netns"
        self.pod_folder.mkdir(parents=True)
        self.netns = Netns(self.folder / "net")
        self.netns.sysctl({"ipv4/ip_forward": 1, "ipv6/conf/all/forwarding": 1, "ipv4/conf/all/route_localnet": 1})
        self.addresses = (f"192.168.50.{number}", f"fd00:50::{number}")
        # The node's end of every pod's veth.
        self.routers = (f"10.244.{number}.1", f"fd00:244:{number}::1")
        self.gateway = Target("http", gateway_address(number), GATEWAY_PORT)
        self.program, self.socket = str(folder / "meshgate"), str(self.folder / "helper.sock")
        self.helper_command = [*HELPER, self.program, "helper", "--socket", self.socket, "--netns-dir", str(self.pod_folder)]
        self.helper_command += ["--state-dir", str(self.folder / "helper"), "--user", str(USER)]
        (self.folder / "helper").mkdir()
        self.helper = Process(self.netns, folder / f"helper-{number}.log", self.helper_command)
        self.peer = self.new_peer()

    def new_peer(self) -> Process:
        settings = {"roles": ["gateway"], "seeds": [RECONCILER], "moreAddresses": self.addresses,
                    "ambient": {"socket": self.socket}, "accessLog": "stderr"}
        return self.meshgate(f"peer-{self.number}", self.number, settings, "--handover")

    def new_reconciler(self) -> Process:
        return self.meshgate("reconciler", RECONCILER, {"node": "reconciler", "roles": ["reconciler"]})

    def meshgate(self, name: str, number: int, settings: dict[str, object], *flags: str) -> Process:
        command = MeshFolder(self.root, Path(self.program)).command(name, number, {**settings, "threads": 2, "drainSeconds": 600})
        return Process(self.netns, self.root / f"{name}.log", [*UNPRIVILEGED, *command, *flags])

    def route_to(self, other: Node) -> None:
        def peers(node: Node) -> list[int]:
            return [node.number, RECONCILER] if node.number == 1 else [node.number]

        (four, six), n = other.addresses, other.number
        self.netns.ip("\n".join([
            "link set lo up",
            "route del local 127.0.0.0/8 dev lo table local",
            *(f"route add local 127.{number}.0.0/16 dev lo table local" for number in (0, *peers(self))),
            f"address add {self.addresses[0]}/24 dev {LINK}",
            f"address add {self.addresses[1]}/64 dev {LINK} nodad",
            f"address add fe80::{self.number}/64 dev {LINK} nodad",
            f"link set {LINK} up",
            *(f"route add 127.{number}.0.0/16 via {four} src 127.{self.number}.0.1" for number in peers(other)),
            f"route add 10.244.{n}.0/24 via {four}",
            f"route add fd00:244:{n}::/64 via {six}",
            *([f"route add 203.0.113.0/24 via {four}", f"route add 2001:db8::/64 via {six}"] if n == 2 else []),
        ]))

    def get(self, path: str) -> tuple[int, str]:
        return client.get(self.netns, Target("http", own_address(self.number), METRICS_PORT), path)

    def metric(self, name: str, *labels: str) -> float:
        """The sum of the series that have all of these labels."""
        status, text = self.get("/metrics")
        return metrics.total(metrics.parse(text), name, *labels) if status == 200 else 0
