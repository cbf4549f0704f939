"""One mesh in directory mode: two gateways and two reconcilers, as separate processes like on a cluster."""

import contextlib
import json
import subprocess
from pathlib import Path

from testkit import Failure, metrics, objects, polling
from testkit.objects import Object
from testkit.peers import ADMIN_PORT, MeshFolder, node_name, own_address
from testkit.process import output

SECONDS = 60


def nft(*commands: str) -> None:
    output(["nft", "; ".join(commands)])


class Mesh:
    def __init__(self, root: Path, name: str, first_number: int, stack: contextlib.ExitStack) -> None:
        """`root` has the programs. The peers end with `stack`."""
        self.name = name
        self.root = root
        (root / name).mkdir()
        self.folder = MeshFolder(root / name, root / "meshgate")
        self.gateways = [first_number, first_number + 1]
        self.reconcilers = [first_number + 2, first_number + 3]
        self.admin = f"{own_address(first_number)}:{ADMIN_PORT}"
        self.folder.put("base.json", [objects.make("v1", "Namespace", "shop"), objects.gateway_class()])
        numbers = self.gateways + self.reconcilers
        self.peers = {
            number: stack.enter_context(self.folder.peer(
                number, roles=["gateway" if number in self.gateways else "reconciler"], threads=1,
                seeds=[other for other in numbers if other != number]))
            for number in numbers
        }

    def meshctl(self, *words: str) -> Object:
        """The command's JSON, or an empty object if it has printed none."""
        command = [str(self.root / "meshctl"), "--server", self.admin, "-o", "json", *words]
        printed = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS, check=False).stdout
        return json.loads(printed or "{}")

    def wait_until_ready(self) -> None:
        def is_ready() -> bool:
            serving = {peer["node"] for peer in self.meshctl("peers").get("peers", []) if peer["state"] == "serving"}
            return serving >= set(map(node_name, self.gateways))

        polling.wait_until("serve", is_ready, [*self.peers.values()], SECONDS, interval=0.2)

    def apply(self, file: str, items: list[Object]) -> None:
        """Returns when every gateway serves the objects."""
        self.folder.put(file, items)
        output([self.root / "meshctl", "--server", self.admin, "wait"])

    def listeners(self, gateway: str) -> list[str]:
        """The `address:port` of a Gateway's first listener, on each gateway peer."""
        def bound() -> list[str]:
            found = [item for item in self.meshctl("gateways").get("gateways", []) if item["name"] == gateway]
            sockets = [socket for item in found for socket in item["listeners"][0]["sockets"]]
            return sorted(socket["address"] for socket in sockets if socket["address"])

        polling.wait_until(f"bind {gateway}", lambda: len(bound()) == len(self.gateways), [*self.peers.values()], SECONDS)
        return bound()

    def leader(self) -> int | None:
        node = self.meshctl("leader").get("node")
        return next((number for number in self.reconcilers if node_name(number) == node), None)

    def metric(self, name: str, *labels: str) -> float:
        """The sum over the gateways."""
        return sum(metrics.total(metrics.scrape(own_address(number)), name, *labels) for number in self.gateways)

    def check_peers(self) -> None:
        for peer in self.peers.values():
            peer.check_running()
            if "panicked" in peer.log.read_text(errors="replace"):
                raise Failure(f"{peer.log.stem} has panicked\n{peer.log_tail()}")
