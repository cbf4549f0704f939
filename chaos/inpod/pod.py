"""A dual-stack pod on a point-to-point veth."""

import itertools
import json
import subprocess

from inpod import server
from inpod.client import Protocol, Target
from inpod.netns import Netns
from inpod.node import Node

FAMILIES = (4, 6)
PORTS: dict[Protocol, int] = {"http": server.HTTP, "tcp": server.TCP, "udp": server.UDP}
# Where the peer listens inside an enrolled pod.
CAPTURE_PORT = 15001
SERIALS = itertools.count(1)


class Pod:
    def __init__(self, key: str, node: Node, addresses: tuple[str, str]) -> None:
        self.key, self.node, self.addresses = key, node, addresses
        self.namespace, self.name = key.split("/")
        self.labels = {"app": self.name}
        self.capabilities = {"drop": ["ALL"]}
        serial = next(SERIALS)
        self.veth, self.mac = f"veth{serial}", f"02:00:00:00:{serial >> 8:02x}:{serial & 255:02x}"
        self.netns = Netns(node.pod_folder / f"{self.namespace}-{self.name}-{serial}")
        self.netns.sysctl({"ipv4/conf/all/rp_filter": 1})
        node.netns.ip(f"""link add {self.veth} up type veth peer name eth0 address {self.mac} netns {self.netns.path}
            address add {node.routers[0]}/32 dev {self.veth}
            address add {node.routers[1]}/128 dev {self.veth} nodad
            address add fe80::1/64 dev {self.veth} nodad
            route replace {addresses[0]} dev {self.veth} src {node.routers[0]}
            route replace {addresses[1]} dev {self.veth}""")
        # Without a link-local address the kernel cannot probe its router, and drops the first IPv6 packets after an idle minute.
        self.netns.ip(f"""link set lo up
            link set eth0 up
            address add {addresses[0]}/32 dev eth0
            address add {addresses[1]}/128 dev eth0 nodad
            address add fe80::1:{serial:x}/64 dev eth0 nodad
            route add {node.routers[0]} dev eth0
            route add {node.routers[1]} dev eth0
            route add default via {node.routers[0]}
            route add default via {node.routers[1]}""")
        self.server = server.Server(key, self.netns)

    def __str__(self) -> str:
        return self.key

    def address(self, family: int) -> str:
        return self.addresses[FAMILIES.index(family)]

    def at(self, protocol: Protocol, family: int = 4, port: int | None = None) -> Target:
        return Target(protocol, self.address(family), port or PORTS[protocol])

    def start_sandbox(self) -> str:
        """Like `run_plugin`, but tries again as the kubelet does while the peer has not reported the pod."""
        for _ in range(5):
            if "has not reported" not in (error := self.run_plugin()):
                break
        return error

    def run_plugin(self, command: str = "ADD") -> str:
        """Calls meshgate's CNI plugin, as the runtime does at the pod's start and end. Returns its error, if any."""
        node = self.node
        config = {"cniVersion": "1.0.0", "prevResult": {}, "socket": node.socket, "stateDir": str(node.folder / "helper")}
        names = f"K8S_POD_NAMESPACE={self.namespace};K8S_POD_NAME={self.name}"
        variables = {"CNI_COMMAND": command, "CNI_ARGS": names, "CNI_NETNS": str(self.netns.path)}
        with node.netns.entered():
            done = subprocess.run(
                [node.program, "cni"], input=json.dumps(config), env=variables, text=True, capture_output=True, timeout=60, check=False
            )
        return "" if done.returncode == 0 else done.stdout.strip() + done.stderr.strip()

    def delete(self) -> None:
        """Leaves the veth alone. It vanishes with the namespace, which shows that nothing holds on to that."""
        self.server.close()
        self.netns.delete()
