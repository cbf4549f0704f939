"""What the checks of EgressPolicies share: a selected pod, its calls, and the proof of a denial at the far end."""

import contextlib
import dataclasses
import itertools
import json
import socket
import struct
from collections.abc import Iterable, Iterator
from typing import Any

from inpod import client, dns, outside
from inpod.check import TRANSPORTS, Run, in_parallel
from inpod.client import Target
from inpod.netns import Netns
from inpod.outside import FIRST_UNNAMED, PRIVATE, PUBLIC, Outside, egress_policy
from inpod.pod import FAMILIES, Pod
from testkit.objects import Object

VERDICTS = "meshgate_egress_verdicts_total"
POLICY = "egress"
# The ports that `targets` calls by default, as a rule lists them.
PORTS = [outside.TCP, f"{outside.UDP}/udp"]
# How a denied call fails.
DENIALS = {"tcp": "ConnectionRefusedError", "udp": "TimeoutError"}
# Reserved for experiments.
OTHER_PROTOCOL = 253
# Each pod gets a new name, so that nothing is left of an earlier check's lookups.
POD_SERIALS = itertools.count(1)


def targets(addresses: Iterable[str], tcp: int = outside.TCP, udp: int = outside.UDP) -> list[Target]:
    ports = {"tcp": tcp, "udp": udp}
    return [Target(protocol, address, ports[protocol]) for address in addresses for protocol in TRANSPORTS]


def other_ports(addresses: Iterable[str]) -> list[Target]:
    return targets(addresses, outside.OTHER_TCP, outside.OTHER_UDP)


def only(protocol: client.Protocol, calls: list[Target]) -> list[Target]:
    return [to for to in calls if to.protocol == protocol]


def hosts(*names: str) -> Object:
    """A rule for the default ports."""
    return {"hosts": names, "ports": PORTS}


def ping(netns: Netns, address: str, timeout: float) -> bool:
    """Uses the kind of socket that needs no capability."""
    netns.sysctl({"ipv4/ping_group_range": "0 0"})
    is_six = ":" in address
    protocol = socket.IPPROTO_ICMPV6 if is_six else socket.IPPROTO_ICMP
    with netns.open(socket.AF_INET6 if is_six else socket.AF_INET, socket.SOCK_DGRAM, protocol) as icmp:
        icmp.settimeout(timeout)
        try:
            icmp.sendto(struct.pack("!B7x", 128 if is_six else 8), (address, 0))
            return bool(icmp.recv(64))
        except OSError:
            return False


def send_other_protocols(netns: Netns, addresses: list[str], timeout: float) -> None:
    """Sends a packet of an unknown protocol and a ping to each address, and waits for the replies."""
    for address in addresses:
        with netns.open(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_RAW, OTHER_PROTOCOL) as raw, contextlib.suppress(OSError):
            raw.sendto(bytes(16), (address, 0))
    in_parallel(lambda address: ping(netns, address, timeout), addresses)


@dataclasses.dataclass(frozen=True)
class Dial:
    """A lookup, and a call to its first address right after it."""

    name: str
    # With `None`, the lookup asks for both, and glibc chooses.
    family: int | None
    protocol: client.Protocol

    def __str__(self) -> str:
        return f"{self.name} by {self.protocol} over {f'IPv{self.family}' if self.family else 'either family'}"

    def problem(self, netns: Netns, timeout: float, attempts: int = 1) -> str:
        """Call it only in a thread of a `Resolver`. Only a timeout leads to another attempt, without another lookup."""
        try:
            address = dns.look_up(self.name, self.family)[0]
        except OSError as error:
            return f"{self}: the lookup failed: {error}"
        [to] = only(self.protocol, targets([address]))
        failures = (client.call(netns, to, timeout).error for _ in range(attempts))
        failure = next((it for it in failures if it != "TimeoutError"), "TimeoutError")
        return failure and f"{self}, at {to}: {failure}"


def dials(*names: str) -> list[Dial]:
    return [Dial(name, family, protocol) for name in names for family in (*FAMILIES, None) for protocol in TRANSPORTS]


class Scene:
    """The outside, and a new strict pod on node 1 for policies to select."""

    def __init__(self, run: Run, stack: contextlib.ExitStack) -> None:
        self.run = run
        self.cluster = run.cluster
        self.stack = stack
        # Denials are proved at the far end, and the capture would only slow the calls down.
        stack.enter_context(run.wire.paused())
        self.outside = Outside(stack, run.cluster)
        self.far_ends = [self.outside.far_end]
        self.numbers = itertools.count(FIRST_UNNAMED)
        # Published with every set of policies.
        self.objects: list[Object] = []
        self.pod = self.add_pod()
        self.node = self.pod.node
        self.resolver = self.outside.resolver(self.pod.netns)

    @staticmethod
    def new_key(namespace: str = "vault") -> str:
        return f"{namespace}/checkout-{next(POD_SERIALS)}"

    def add_pod(self, namespace: str = "vault", addresses: tuple[str, str] | None = None) -> Pod:
        """All of them have the same labels."""
        pod = self.cluster.add_pod(self.new_key(namespace), self.cluster.nodes[0], addresses)
        pod.labels = {"app": "checkout"}
        return pod

    def unnamed(self) -> list[str]:
        """A public and a private address of each family, which no name has and nothing has called."""
        number = next(self.numbers)
        return PUBLIC.pair(number) + PRIVATE.pair(number)

    def policy(self, *rules: Object, name: str = POLICY, namespace: str = "vault", audit: bool = False) -> Object:
        return egress_policy(f"{namespace}/{name}", self.pod, list(rules), audit)

    def apply(self, *policies: Object) -> None:
        self.cluster.policies = [*self.outside.objects(), *self.objects, *policies]
        self.cluster.apply()

    def enforce(self, *rules: Object) -> None:
        self.apply(self.policy(*rules))
        self.wait_until_checked(self.pod)

    def wait_until_checked(self, pod: Pod) -> None:
        """The helper changes a pod's rules a moment after the peer has the policy."""
        probes = only("tcp", other_ports(PUBLIC.pair(FIRST_UNNAMED - 1)))
        self.cluster.wait(f"{pod} is refused an unlisted address", lambda: [
            f"{to}: {reply}" for to in probes if (reply := client.call(pod.netns, to, self.run.timeout)).error != DENIALS["tcp"]
        ], 5)

    def report(self, rule: str, problems: Iterable[str], total: int) -> None:
        found = [problem for problem in problems if problem]
        self.run.must(rule, not found, "\n".join([f"{len(found)} problems in {total} calls", *found[:8]]))

    def failures(self, calls: list[Target], source: Netns | None = None) -> list[str]:
        replies = in_parallel(lambda to: client.call(source or self.pod.netns, to, self.run.timeout), calls)
        return [f"{to}: {reply.error}" for to, reply in zip(calls, replies, strict=True) if reply.error]

    def allowed(self, what: str, calls: list[Target], source: Netns | None = None) -> None:
        self.report(f"{what}: calls succeed", self.failures(calls, source), len(calls))

    def allowed_by_name(self, what: str, calls: list[Dial], resolver: dns.Resolver | None = None) -> None:
        through = resolver or self.resolver
        with through.threads(8) as pool:
            problems = pool.map(lambda dial: dial.problem(through.netns, self.run.timeout), calls)
            self.report(f"{what}: calls right after their lookups succeed", problems, len(calls))

    def forget_arrivals(self) -> None:
        for far_end in self.far_ends:
            far_end.forget()

    def arrived(self, calls: list[Target]) -> list[str]:
        arrivals = {arrival for far_end in self.far_ends for arrival in far_end.arrivals()}
        return [f"{to}: a packet arrived" for to in calls if (to.address, to.protocol, to.port) in arrivals]

    def denied(self, what: str, calls: list[Target], source: Netns | None = None) -> None:
        def problem(to: Target) -> str:
            reply = client.call(source or self.pod.netns, to, self.run.timeout if to.protocol == "tcp" else self.run.silence)
            return "" if reply.error == DENIALS[to.protocol] else f"{to}: {reply}"

        self.forget_arrivals()
        problems = in_parallel(problem, calls)
        self.report(f"{what}: TCP is refused, UDP is dropped, and no packet arrives", problems + self.arrived(calls), len(calls))

    def protocols_at(self, addresses: list[str]) -> list[str]:
        """The protocols that have arrived at each of these addresses."""
        return sorted({f"{address} by {protocol}" for address, protocol, _ in self.outside.far_end.arrivals() if address in addresses})

    def reached_by_other_protocols(self, source: Netns, addresses: list[str], timeout: float) -> list[str]:
        self.forget_arrivals()
        send_other_protocols(source, addresses, timeout)
        return [arrival for arrival in self.protocols_at(addresses) if not arrival.endswith(TRANSPORTS)]

    def log_lines(self) -> list[str]:
        return self.node.peer.log.read_text(errors="replace").splitlines()

    def access_log(self) -> list[dict[str, Any]]:
        """The lines about the pod."""
        return [json.loads(line) for line in self.log_lines() if line.startswith("{") and line.endswith("}") and f'"{self.pod.key}"' in line]

    def verdicts(self, verdict: str, name: str = POLICY) -> float:
        return self.node.metric(VERDICTS, f'policy="vault/{name}"', f'verdict="{verdict}"')


@contextlib.contextmanager
def scene(run: Run) -> Iterator[Scene]:
    with contextlib.ExitStack() as stack:
        yield Scene(run, stack)
