"""A mesh with the Service `cart` and its pods, set up by the guide's commands."""

import contextlib
import os
import signal
import socket
import subprocess
from pathlib import Path

from inpod.real_clients import programs
from inpod.real_clients.lab import PORTS
from standby import ROOT
from standby.load import GRPC_HOST, HOST
from standby.mesh import SECONDS, Mesh, nft
from testkit import Failure, namespaces, objects, polling
from testkit.objects import Object
from testkit.peers import node_name
from testkit.process import Process, output
from testkit.tls import self_signed

GUIDE = ROOT / "docs/guides/failover.md"
# Runs one part of the guide. Its `kubectl --context NAME` becomes the demo's stand-in, on the folder of that mesh.
RUN_GUIDE = """
. "$0"
wanted=$2
enter_part() { [[ $1 != "$wanted" ]] || selected=yes; }
kubectl() {
  local admin=ADMIN_$2
  MANIFESTS=$PWD/$2/source MESHCTL_SERVER=${!admin} command kubectl "${@:3}"
}
trap report_failure EXIT
run_page "$1"
"""


class Cluster(Mesh):
    """Both pods are on the second gateway's node, so calls to the first cross the tunnel."""

    def __init__(self, root: Path, name: str, first_number: int, stack: contextlib.ExitStack) -> None:
        super().__init__(root, name, first_number, stack)
        self.balancer = f"10.{first_number}.0.1"
        self.arrivals_file = self.folder.path / "arrivals"
        certificate = self_signed(self.folder.path, HOST)
        addresses = [f"127.{self.gateways[1]}.0.{host}" for host in (10, 11)]
        self.pods = {
            address: Process(["env", f"POD_IP={address}", f"ARRIVALS={self.arrivals_file}", programs.pod(), certificate.chain, certificate.key],
                             self.folder.path / f"pod-{address}.log")
            for address in addresses
        }
        stack.callback(self.kill_pods)

    def arrivals(self) -> list[int]:
        """The number of each call whose head a pod has received, once for each time."""
        return [*map(int, self.arrivals_file.read_text().split("\n")[:-1])]

    def list_endpoints(self, addresses: list[str]) -> None:
        endpoints = [objects.endpoint(address, node_name(self.gateways[1])) for address in addresses]
        ports: list[Object] = [{"name": "http", "port": 80}, {"name": "grpc", "port": 81}]
        self.apply("cart.json", [
            objects.make("v1", "Service", "shop/cart", spec={"ports": ports}),
            objects.endpoint_slice("shop/cart", [port | {"port": PORTS[port["name"]]} for port in ports], endpoints),
        ])

    def start_pods(self) -> None:
        def listens(address: str) -> bool:
            with socket.socket() as probe:
                return probe.connect_ex((address, PORTS["http"])) == 0

        for pod in self.pods.values():
            pod.start()
        polling.wait_until("listen", lambda: all(map(listens, self.pods)), [*self.pods.values()], SECONDS)

    def kill_pods(self) -> None:
        """Their endpoints stay, as they do until the kubelet notices."""
        for pod in self.pods.values():
            pod.signal(signal.SIGKILL)
        for pod in self.pods.values():
            pod.wait()

    def scale_up(self) -> None:
        self.start_pods()
        self.list_endpoints([*self.pods])

    def scale_to_zero(self) -> None:
        """The pods stop after their endpoints are gone, as with a preStop hook."""
        self.list_endpoints([])
        for pod in self.pods.values():
            pod.terminate()

    def add_grpc_routes(self) -> None:
        """Adds what the guide's HTTPRoutes and RoutePolicy would be for gRPC. They use its Gateways and its XBackend."""
        own: Object = {"name": "cart", "port": 81}
        standby = {"kind": "XBackend", "name": "other-cluster"}
        both = [own, standby | {"group": "gateway.networking.x-k8s.io", "weight": 0}]
        self.apply("grpc.json", [
            objects.route("shop/grpc", "front", [{"backendRefs": both}], "GRPCRoute", hostnames=[GRPC_HOST]),
            objects.route("shop/grpc-from-clusters", "from-clusters", [{"backendRefs": [own]}], "GRPCRoute", hostnames=[GRPC_HOST]),
            objects.make(objects.MESHGATE_API, "RoutePolicy", "shop/grpc",
                         spec={"targetRefs": [{"kind": "GRPCRoute", "name": "grpc"}], "backend": {"standby": [standby]}}),
        ])

    def open_balancer(self) -> None:
        """Makes the cluster's public address lead to the Gateway for other clusters, on the node that has no pods."""
        output(["ip", "route", "add", self.balancer, "dev", "lo", "src", "127.0.0.1"])
        nft(f"add table ip {self.name}",
            f"add chain ip {self.name} balancer {{ type nat hook output priority -100; }}",
            f"add chain ip {self.name} outage {{ type filter hook input priority 0; }}",
            f"add rule ip {self.name} balancer ip daddr {self.balancer} tcp dport 8443 dnat to {self.listeners('from-clusters')[0]}")

    def drop_packets(self) -> None:
        """Drops those of all connections to the public address, in both directions."""
        nft(f"add rule ip {self.name} outage ct original ip daddr {self.balancer} drop")

    def pass_packets(self) -> None:
        nft(f"flush chain ip {self.name} outage")


def publish_names(root: Path, clusters: list[Cluster]) -> None:
    """Gives this mount namespace the clusters' names, and no name server."""
    hosts = "".join(f"{cluster.balancer} gateway.{cluster.name}.example\n" for cluster in clusters)
    for name, text in ("hosts", hosts), ("resolv.conf", ""):
        (root / name).write_text(text)
        namespaces.call("mount", bytes(root / name), bytes(Path("/etc", name)), None, namespaces.MS_BIND, None)


def run_guide(root: Path, clusters: list[Cluster], part: str, **variables: str) -> None:
    variables |= {f"ADMIN_{cluster.name}": cluster.admin for cluster in clusters}
    variables["PATH"] = f"{ROOT}/manifests/examples/demo/bin:{root}:{os.environ['PATH']}"
    command = ["bash", "-euo", "pipefail", "-c", RUN_GUIDE, str(ROOT / "conformance/lab/page.sh"), str(GUIDE), part]
    done = subprocess.run(command, cwd=root, env=os.environ | variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                          timeout=5 * SECONDS, check=False)
    if done.returncode:
        raise Failure(f"the part {part} of {GUIDE.name} has failed:\n{done.stdout}")
    if os.environ.get("SHOW_OUTPUT"):
        print(done.stdout)
