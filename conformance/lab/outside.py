"""A stand-in for the internet: one network namespace behind the control machine, with dnsmasq and a server at many addresses."""

import contextlib
import dataclasses
import ipaddress
import itertools
import json
import pathlib
import tempfile
from collections.abc import Iterable, Iterator

from mesh import Lab, until
from pods import WEB_PORT, machine_pid
from testkit import namespaces
from testkit.polling import repeating
from testkit.process import Process

# CoreDNS forwards this zone to the resolver (manifests/coredns.yaml).
ZONE = "outside.test"
RESOLVER = "192.0.2.2"
LINK = "outside"
OPEN_PORT = 443
# The number of hosts of each kind.
HOSTS = 4000
ROTATING_HOST = f"api.payments.{ZONE}"
# Its addresses do not fit into a datagram.
LARGE_HOST = f"large.storage.{ZONE}"


@dataclasses.dataclass(frozen=True)
class Family:
    version: int
    router: str
    server: str
    link_prefix: int
    # A test may connect to OPEN_PORT in this range. Other packets to either range count as forbidden.
    allowed: str
    forbidden: str

    @property
    def nft(self) -> str:
        return "ip" if self.version == 4 else "ip6"


IPV4 = Family(4, "192.0.2.1", RESOLVER, 30, "198.18.0.0/16", "198.19.0.0/16")
IPV6 = Family(6, "2001:db8::1", "2001:db8::2", 126, "2001:db8:18::/112", "2001:db8:19::/112")


@dataclasses.dataclass(frozen=True)
class Block:
    """4,096 addresses in each family. No two hosts share one, so no lookup opens the way for another."""

    number: int
    is_allowed: bool = True

    def address(self, family: Family, index: int) -> str:
        network = ipaddress.ip_network(family.allowed if self.is_allowed else family.forbidden)
        return str(network[self.number * 4096 + 1 + index % HOSTS])

    def network(self, family: Family) -> str:
        return str(ipaddress.ip_network(f"{self.address(family, 0)}/{20 if family.version == 4 else 116}", strict=False))


@dataclasses.dataclass(frozen=True)
class Hosts:
    """Numbered hosts, each with its own address."""

    pattern: str
    block: Block

    def name(self, index: int) -> str:
        return f"{self.pattern.format(index % HOSTS)}.{ZONE}"


DIRECT = Hosts("direct-{}.storage", Block(0))
SEARCHED = Hosts("searched-{}.storage", Block(1))
OVER_TCP = Hosts("tcp-{}.eu.storage", Block(2))
DATAGRAMS = Hosts("udp-{}.storage", Block(3))
# Each alias is a CNAME of the host with its number in CDN.
CDN = Hosts("edge-{}.cdn", Block(4))
ALIASES = Hosts("alias-{}.storage", CDN.block)
ROTATING, LARGE, NAMELESS = Block(5), Block(6), Block(7)
UNLISTED = Hosts("host-{}.unlisted", Block(0, is_allowed=False))
# For tests that ask the resolver themselves.
PRIVATE = Hosts("private-{}.storage", Block(1, is_allowed=False))
FORBIDDEN_NAMELESS = Block(2, is_allowed=False)


def host_lines(records: Iterable[tuple[str, Block, int]]) -> str:
    return "".join(f"{block.address(family, index)} {name}\n" for name, block, index in records for family in (IPV4, IPV6))


def dnsmasq_command(folder: pathlib.Path) -> list[str]:
    records = [(hosts.name(index), hosts.block, index) for hosts in (DIRECT, SEARCHED, OVER_TCP, DATAGRAMS, CDN, UNLISTED, PRIVATE) for index in range(HOSTS)]
    (folder / "hosts").write_text(host_lines([*records, *((LARGE_HOST, LARGE, index) for index in range(150))]))
    (folder / "aliases").write_text("".join(f"cname={ALIASES.name(index)},{CDN.name(index)}\n" for index in range(HOSTS)))
    (folder / "watched").mkdir()
    return ["dnsmasq", "--keep-in-foreground", "--log-facility=-", "--pid-file=", "--user=root", "--group=root", "--no-resolv", "--no-hosts",
            f"--local=/{ZONE}/", "--local-ttl=1", "--cache-size=10000", f"--conf-file={folder}/aliases", f"--addn-hosts={folder}/hosts",
            f"--hostsdir={folder}/watched"]


def ruleset(family: Family) -> str:
    """Leads every address and port to the server, and counts what arrives.

    A client that has repeated a datagram may close its socket before the last response, so ICMP errors to allowed addresses do not count.
    """
    icmp = "icmp" if family.version == 4 else "icmpv6"
    ranges = f"{family.nft} daddr {{ {family.allowed}, {family.forbidden} }}"
    is_allowed = f"{family.nft} daddr {family.allowed} meta l4proto {{ tcp, udp }} th dport {OPEN_PORT}"
    server = family.server if family.version == 4 else f"[{family.server}]"
    return f"""
        table {family.nft} outside {{
            counter allowed {{}}
            counter forbidden {{}}
            chain packets {{
                type filter hook prerouting priority raw
                {is_allowed} accept
                {family.nft} daddr {family.allowed} {icmp} type destination-unreachable accept
                {ranges} counter name forbidden
            }}
            chain connections {{
                type nat hook prerouting priority dstnat
                {is_allowed} counter name allowed
                {ranges} meta l4proto {{ tcp, udp }} dnat to {server}:{WEB_PORT}
            }}
        }}
    """


@dataclasses.dataclass(frozen=True)
class Arrivals:
    allowed_connections: int
    forbidden_packets: int


@dataclasses.dataclass
class Outside:
    lab: Lab
    network: pathlib.Path
    families: list[Family]

    def run(self, *command: object, text: str | None = None) -> str:
        return self.lab.run("nsenter", f"--net={self.network}", *command, text=text)

    def take_arrivals(self) -> Arrivals:
        """Returns what has arrived since the last call."""
        counters = [entry["counter"] for entry in json.loads(self.run("nft", "--json", "reset", "counters"))["nftables"] if "counter" in entry]
        totals = {name: sum(counter["packets"] for counter in counters if counter["name"] == name) for name in ("allowed", "forbidden")}
        return Arrivals(totals["allowed"], totals["forbidden"])

    def plug_in(self) -> None:
        def control(*words: object, check: bool = True) -> None:
            self.lab.cluster("enter", "control", "ip", *words, check=check)

        control("link", "delete", LINK, check=False)  # of an interrupted run
        self.run("ip", "link", "add", "eth0", "up", "type", "veth", "peer", "name", LINK, "netns", machine_pid(self.lab, "control"))
        self.run("ip", "link", "set", "lo", "up")
        control("link", "set", LINK, "up")
        for family in self.families:
            flags = ["nodad"] if family.version == 6 else []
            control("address", "add", f"{family.router}/{family.link_prefix}", "dev", LINK, *flags)
            self.run("ip", "address", "add", f"{family.server}/{family.link_prefix}", "dev", "eth0", *flags)
            self.run("ip", "route", "add", "default", "via", family.router)
            for network in (family.allowed, family.forbidden):
                control("route", "add", network, "via", family.server)
            self.run("nft", "-f", "-", text=ruleset(family))


@contextlib.contextmanager
def outside(lab: Lab) -> Iterator[Outside]:
    """Runs the outside, also on IPv6 if the cluster has it. ROTATING_HOST gets a new address five times a second."""
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="meshgate-")))
        with namespaces.entered(None):
            server = stack.enter_context(Process([lab.bin / "web", "serve"], folder / "web.log"))
        ranges = lab.api("GET", "/api/v1/nodes/node1")["spec"]["podCIDRs"]
        world = Outside(lab, server.proc / "ns/net", [IPV4, IPV6] if len(ranges) > 1 else [IPV4])
        stack.callback(lab.cluster, "enter", "control", "ip", "link", "delete", LINK, check=False)
        world.plug_in()
        stack.enter_context(Process(dnsmasq_command(folder), folder / "dnsmasq.log", world.network))
        turns = itertools.count()

        def rotate() -> None:
            (folder / "next").write_text(host_lines([(ROTATING_HOST, ROTATING, next(turns))]))
            (folder / "next").replace(folder / "watched/rotating")

        stack.enter_context(repeating(rotate, 0.2))
        until("dnsmasq responds", lambda: ROTATING.address(IPV4, 0)[:7] in world.run("sh", "-c", f"dig +short @{RESOLVER} {ROTATING_HOST} || true"), 60, 0.3)
        yield world
