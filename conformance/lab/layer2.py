"""MetalLB in layer 2 mode, and the node that announces an address, as this machine's ARP table has it."""

import contextlib
import json
import pathlib
from collections.abc import Iterator

from mesh import Lab, until
from testkit.objects import make

NAMESPACE = "metallb-system"
API = "metallb.io/v1beta1"
# The pool with both address families, which a Service must ask for. The default one has only IPv4.
DUAL_POOL = "dual"


class MetalLB:
    """Its pools are in the nodes' network, so this machine finds their addresses by ARP, with no kube-proxy in between."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.network = lab.control.removesuffix(".1")
        self.nodes_by_mac = {lab.cluster("enter", node, "cat", "/sys/class/net/eth0/address"): node for node in lab.nodes}

    def fixed_address(self, number: int) -> str:
        """An address of the default pool, from its far end."""
        return f"{self.network}.{229 - number}"

    @contextlib.contextmanager
    def installed(self) -> Iterator[None]:
        """Applies MetalLB's own manifest, unchanged. The cluster's own load balancer would take over its addresses, so it stops."""
        lab = self.lab
        manifest = lab.bin.parent / "manifests/metallb.yaml"
        lab.cluster("load", lab.images / "metallb-controller.tar", lab.images / "metallb-speaker.tar")
        lab.cluster("stop", "control", "load-balancer")
        try:
            lab.kubectl("apply", "-f", manifest)
            for part in ("deployment/controller", "daemonset/speaker"):
                lab.kubectl("-n", NAMESPACE, "rollout", "status", part, "--timeout=300s")
            self.add_pools()
            yield
        finally:
            lab.kubectl("delete", "-f", manifest, "--ignore-not-found", "--timeout=120s", check=False)
            lab.cluster("start", "control", "load-balancer")

    def add_pools(self) -> None:
        network = self.network
        network6 = "fd00:" + network.replace(".", ":")
        dual = {"addresses": [f"{network}.230-{network}.239", f"{network6}::230-{network6}::239"], "autoAssign": False}
        objects = [make(API, "IPAddressPool", "default", spec={"addresses": [f"{network}.200-{network}.229"]}),
                   make(API, "IPAddressPool", DUAL_POOL, spec=dual),
                   make(API, "L2Advertisement", "all")]
        text = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})

        def applied() -> bool:
            return len(self.lab.kubectl("-n", NAMESPACE, "apply", "-f", "-", text=text, check=False).splitlines()) == len(objects)

        until("MetalLB's webhook accepts the pools", applied, 120, 2)

    def announcer(self, address: str) -> str | None:
        """The node to which this machine sends packets for an IPv4 address that it has used."""
        for line in pathlib.Path("/proc/net/arp").read_text().splitlines():
            ip, _, _, mac, *_, interface = line.split()
            if ip == address and interface == self.lab.prefix:
                return self.nodes_by_mac.get(mac)
        return None

    def reported_announcers(self, namespace: str, service: str) -> list[str]:
        """The nodes that announce a Service's address, according to MetalLB."""
        statuses = [found.get("status", {}) for found in self.lab.api("GET", f"/apis/{API}/servicel2statuses")["items"]]
        return [status["node"] for status in statuses if (status.get("serviceNamespace"), status.get("serviceName")) == (namespace, service)]
