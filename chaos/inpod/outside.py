"""What lies outside the cluster, and the cluster's DNS.

One host behind node 2 has every address of `NETWORKS`, and notes each packet that arrives. Its dnsmasq serves the domain `example`.
The dnsmasq in the pod behind the Service `kube-system/kube-dns` serves `cluster.local`, and forwards all else to that host.
"""

import contextlib
import dataclasses
import ipaddress
import itertools
import json
import shutil
from collections.abc import Iterator

from inpod import client, dns, server
from inpod.check import Skipped
from inpod.client import Target
from inpod.cluster import Cluster
from inpod.netns import Netns
from inpod.pod import FAMILIES, Pod
from testkit import objects
from testkit.objects import MESHGATE_API, Object, make

TCP, OTHER_TCP, UDP, OTHER_UDP = server.TCP, server.OTHER_TCP, 4433, 4434
HOST_ADDRESSES = ("203.0.113.53", "2001:db8::53")
CLUSTER_DNS = ("10.96.1.10", "fd00:96::1:10")
# Of the server that dnsmasq asks for the names in `ROTATING`.
ROTATING_PORT = 5353


@dataclasses.dataclass(frozen=True)
class Block:
    """An IPv4 and an IPv6 network."""

    four: str
    six: str

    @property
    def networks(self) -> list[str]:
        return [self.four, self.six]

    def pair(self, number: int) -> list[str]:
        """An address of each family. Numbers beyond a network's size start again at its beginning."""
        networks = map(ipaddress.ip_network, self.networks)
        return [str(network[1 + number % (network.num_addresses - 2)]) for network in networks]


PUBLIC = Block("198.51.100.0/24", "2001:db8:1::/64")
# Inside the ranges that every enrolled pod captures.
PRIVATE = Block("10.20.0.0/16", "fd00:20::/64")
# Each lookup of a name in these domains gets the next address of the block.
ROTATING = {"public.example": Block("192.0.2.0/24", "2001:db8:2::/64"), "private.example": Block("10.21.0.0/16", "fd00:21::/64")}
NETWORKS = [network for block in (PUBLIC, PRIVATE, *ROTATING.values()) for network in block.networks]

NAMES = ("api.payments.example", "payments.example", "sub.api.payments.example", "a.storage.example", "a.b.storage.example",
         "storage.example", "notstorage.example", "edge.cdn.example", "other.cdn.example", "searched.example", "external.example",
         "uncached.example", "brief.example", "mixed.example", "later.example", "unlisted.example", "unasked.example")
# Each name has its own addresses, so one lookup never stands in for another.
ZONE = {name: PUBLIC.pair(number) for number, name in enumerate(NAMES)}
ZONE |= {"db.corp.example": PRIVATE.pair(0), "unlisted.corp.example": PRIVATE.pair(1)}
# The only two names that share an address.
NEIGHBORS = ("one.shared.example", "two.shared.example")
ZONE |= dict.fromkeys(NEIGHBORS, PUBLIC.pair(len(NAMES)))
TTLS = {"uncached.example": 0, "brief.example": 1}
ALIASES = {"www.shop.example": "shop.cdn.example", "shop.cdn.example": "edge.cdn.example", "alias.example": "other.cdn.example"}
# The name of an ExternalName Service, and its target.
EXTERNAL_SERVICE, EXTERNAL_TARGET = "pay.vault.svc.cluster.local", "external.example"
# A name whose addresses do not fit into a datagram.
LARGE = "large.example"
LARGE_ADDRESSES = [PRIVATE.pair(1000 + number) for number in range(100)]
# The first number of `PUBLIC` and `PRIVATE` that is free for a check's own use.
FIRST_UNNAMED = 100


def egress_policy(key: str, pod: Pod, rules: list[Object], audit: bool = False) -> Object:
    metadata = {"annotations": {"meshgate.dev/audit": "true"}} if audit else None
    spec = {"podSelector": {"matchLabels": {"app": pod.labels["app"]}}, "allow": rules}
    return make(MESHGATE_API, "EgressPolicy", key, metadata, spec=spec)


def service(key: str, addresses: tuple[str, str], ports: dict[str, tuple[int, int]], endpoints: dict[int, list[Object]]) -> list[Object]:
    """`ports` has the Service's port and the endpoints' by protocol, and `endpoints` is by family."""
    def listed(index: int) -> list[Object]:
        return [{"name": protocol, "port": numbers[index], "protocol": protocol.upper()} for protocol, numbers in ports.items()]

    spec = {"clusterIP": addresses[0], "clusterIPs": addresses, "ipFamilies": ["IPv4", "IPv6"], "ports": listed(0)}
    return [make("v1", "Service", key, spec=spec), *(objects.endpoint_slice(key, listed(1), endpoints[family], family) for family in FAMILIES)]


@contextlib.contextmanager
def table(netns: Netns, name: str, body: str) -> Iterator[None]:
    netns.nft(f"table inet {name} {{\n{body}\n}}")
    try:
        yield
    finally:
        netns.nft(f"delete table inet {name}")


def forwarding(netns: Netns, name: str, pairs: dict[Target, Target]) -> contextlib.AbstractContextManager[None]:
    """The rules that kube-proxy would make for a Service."""
    def rule(match: Target, to: Target) -> str:
        ip = "ip6" if ":" in to.address else "ip"
        return f"{ip} daddr {match.address} {match.protocol} dport {match.port} dnat {ip} to {str(to).partition('//')[2]}"

    rules = "\n".join(itertools.starmap(rule, pairs.items()))
    return table(netns, name, f"chain services {{ type nat hook prerouting priority dstnat;\n{rules}\n}}")


class FarEnd:
    """Echoes datagrams as a pod's server does, and notes where each packet for this host was going."""

    def __init__(self, stack: contextlib.ExitStack, netns: Netns) -> None:
        self.netns = netns
        stack.enter_context(table(netns, "arrivals", """
            set four { type ipv4_addr . inet_proto . inet_service; flags dynamic; size 262144; }
            set six { type ipv6_addr . inet_proto . inet_service; flags dynamic; size 262144; }
            chain input { type filter hook input priority -10
                add @four { ip daddr . meta l4proto . th dport }
                add @six { ip6 daddr . meta l4proto . th dport }
            }"""))
        for port in (UDP, OTHER_UDP):
            stack.enter_context(dns.udp_server(netns, port, lambda datagram, source: f"outside {source} ".encode() + datagram))

    def stop_noting(self) -> None:
        """For measurements, in which that would add a cost to each packet."""
        self.netns.nft("flush chain inet arrivals input")

    def forget(self) -> None:
        self.netns.nft("flush set inet arrivals four\nflush set inet arrivals six")

    def arrivals(self) -> set[tuple[str, str, int]]:
        """The address, protocol and port of each packet since `forget`. The port has a meaning only for TCP and UDP."""
        listing = json.loads(self.netns.run("nft", "--json", "list", "table", "inet", "arrivals"))["nftables"]
        elements = [element["concat"] for item in listing for element in item.get("set", {}).get("elem", [])]
        return {(address, str(protocol), port) for address, protocol, port in elements}


class Outside:
    """Lasts until the stack is closed. `objects` must be among the cluster's."""

    def __init__(self, stack: contextlib.ExitStack, cluster: Cluster) -> None:
        if not shutil.which("dnsmasq"):
            raise Skipped("dnsmasq is missing: install dnsmasq-base")
        self.cluster = cluster
        self.host = Pod("outside/host", cluster.nodes[1], HOST_ADDRESSES)
        stack.callback(self.host.node.netns.delete_interface, self.host.veth)
        stack.callback(self.host.delete)
        self.add_routes(stack)
        self.far_end = FarEnd(stack, self.host.netns)
        self.serials = {(domain, kind): itertools.count() for domain in ROTATING for kind in (dns.A, dns.AAAA)}
        stack.enter_context(dns.scripted_server(self.host.netns, self.rotate, ROTATING_PORT))
        stack.enter_context(dns.dnsmasq(self.host.netns, cluster.folder / "outside-dns.log", self.zone()))

        cluster.modes["kube-system"] = None
        self.dns_pod = cluster.add_pod("kube-system/dns", cluster.nodes[1])
        # The Service's endpoints. kube-proxy uses the first.
        self.dns_pods = [self.dns_pod]
        stack.enter_context(dns.dnsmasq(self.dns_pod.netns, cluster.folder / "cluster-dns.log", [
            f"server={HOST_ADDRESSES[0]}", "local=/cluster.local/", f"cname={EXTERNAL_SERVICE},{EXTERNAL_TARGET}",
            f"host-record={EXTERNAL_TARGET},{','.join(ZONE[EXTERNAL_TARGET])}",
        ]))
        protocols: tuple[client.Protocol, ...] = ("tcp", "udp")
        pairs = {Target(protocol, address, dns.PORT): self.dns_pod.at(protocol, family, dns.PORT)
                 for protocol in protocols for family, address in zip(FAMILIES, CLUSTER_DNS, strict=True)}
        for node in cluster.nodes:
            stack.enter_context(forwarding(node.netns, "kube-dns", pairs))

    def add_routes(self, stack: contextlib.ExitStack) -> None:
        one, two = self.cluster.nodes
        self.host.netns.sysctl({"ipv6/ip_nonlocal_bind": 1})
        self.host.netns.ip("\n".join(f"route add local {network} dev lo" for network in NETWORKS))
        for node, routers in ((one, two.addresses), (two, HOST_ADDRESSES)):
            node.netns.ip("\n".join(f"route add {network} via {routers[':' in network]}" for network in NETWORKS))
            stack.callback(node.netns.ip, "\n".join(f"route del {network}" for network in NETWORKS))

    @staticmethod
    def zone() -> list[str]:
        return [
            "local=/example/",
            *(f"server=/{domain}/127.0.0.1#{ROTATING_PORT}" for domain in ROTATING),
            *(f"host-record={name},{','.join(pair)},{TTLS.get(name, 30)}" for name, pair in ZONE.items()),
            *(f"host-record={LARGE},{','.join(pair)}" for pair in LARGE_ADDRESSES),
            *(f"cname={alias},{target}" for alias, target in ALIASES.items()),
        ]

    def rotate(self, question: dns.Question) -> bytes:
        domain = ".".join(question.name.lower().split(".")[-2:])
        pair = ROTATING[domain].pair(next(self.serials[domain, question.kind]))
        return question.response([dns.address_record(pair[question.kind == dns.AAAA])])

    def objects(self) -> list[Object]:
        def endpoint(pod: Pod, family: int) -> Object:
            return objects.endpoint(pod.address(family), pod.node.name, targetRef={"kind": "Pod", "namespace": pod.namespace, "name": pod.name})

        endpoints = {family: [endpoint(pod, family) for pod in self.dns_pods] for family in FAMILIES}
        return service("kube-system/kube-dns", CLUSTER_DNS, dict.fromkeys(("udp", "tcp"), (dns.PORT, dns.PORT)), endpoints)

    def resolver(self, netns: Netns, name_server: str = CLUSTER_DNS[0], options: str = "") -> dns.Resolver:
        """With the settings that the kubelet gives a pod of `vault`. It asks only once, so a lost query fails the lookup."""
        return dns.Resolver(netns, self.cluster.folder, f"""nameserver {name_server}
search vault.svc.cluster.local svc.cluster.local cluster.local example
options ndots:5 attempts:1 timeout:{min(30, round(5 * self.cluster.slack) + 1)} {options}
""")
