"""What a check is, and how it reports: what it did, what had to hold, and what it saw."""

import concurrent.futures
import contextlib
import dataclasses
from collections.abc import Callable, Iterable, Iterator
from typing import Literal

import transcript
from inpod import client
from inpod.client import Conversation, Protocol, Reply, Target
from inpod.cluster import Broken, Cluster
from inpod.pod import FAMILIES, Pod
from inpod.wire import LINK

Outcome = Literal["encrypted", "plain", "refused", "denied", "dropped"]
OUTCOMES: dict[Outcome, str] = {
    "encrypted": "calls succeed, encrypted", "plain": "calls succeed, in plain text", "refused": "calls are refused",
    "denied": "calls are refused, TCP with ECONNREFUSED", "dropped": "calls get no response, HTTP on a route 403",
}
TRANSPORTS: tuple[Protocol, ...] = ("tcp", "udp")


class Skipped(Exception):
    """This machine cannot run the check."""


@dataclasses.dataclass(frozen=True)
class Call:
    source: Pod
    target: Target
    # The pod that must respond.
    server: Pod

    def __str__(self) -> str:
        return f"{self.source} > {self.target} ({self.server})"


def direct(source: Pod, server: Pod, tcp: int | None = None, udp: int | None = None) -> list[Call]:
    """TCP and UDP to a pod's addresses."""
    ports = {"tcp": tcp, "udp": udp}
    return [Call(source, server.at(kind, family, ports[kind]), server) for kind in TRANSPORTS for family in FAMILIES]


def in_parallel[Item, Result](function: Callable[[Item], Result], items: Iterable[Item]) -> list[Result]:
    """A denied datagram shows only as a timeout, so calls wait together."""
    with concurrent.futures.ThreadPoolExecutor(64) as pool:
        return list(pool.map(function, items))


class Run:
    """One run of a check."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.pods, self.wire = cluster, cluster.pods, cluster.wire
        # For a reply that must come, and for one that must not.
        self.timeout, self.silence = 5 * cluster.slack, 0.5
        self.failures: list[str] = []

    def broke(self, fault: str) -> None:
        transcript.line("broke", fault)

    def did(self, action: str) -> None:
        transcript.line("did", action)

    def must(self, rule: str, holds: object, saw: object) -> None:
        """Records a result. The check goes on after a failure."""
        transcript.line("held" if holds else "FAIL", transcript.finding(rule, saw))
        if not holds:
            self.failures.append(transcript.finding(rule, saw))

    def equal(self, rule: str, saw: object, expected: object) -> None:
        shown, wanted = ("none" if value == [] else value for value in (saw, expected))
        self.must(f"{rule} (expected: {wanted})", saw == expected, shown)

    def eventually(self, rule: str, problems: Callable[[], object], seconds: float = 20) -> None:
        limited = f"{rule} within {seconds * self.cluster.slack:g} s"
        try:
            self.must(limited, True, transcript.duration(self.cluster.wait(rule, problems, seconds)))
        except Broken as broken:
            self.must(limited, False, str(broken).partition(f"{rule}; saw ")[2] or broken)

    def open(self, source: Pod, target: Target) -> Conversation:
        return Conversation(source.netns, target, self.timeout)

    @contextlib.contextmanager
    def held(self, calls: list[Call]) -> Iterator[Held]:
        with contextlib.ExitStack() as stack:
            held = Held(self, {call: stack.enter_context(self.open(call.source, call.target)) for call in calls})
            if failing := held.failing():
                raise Broken(f"new connections fail: {failing}")
            yield held

    def ways(self, source: Pod, server: Pod) -> list[Call]:
        """To a Service port with a route, to one without, to the pod's address, and the last two by UDP."""
        service = self.cluster.services[server.key]
        protocols: tuple[Protocol, ...] = ("http", *TRANSPORTS)
        by_service = [Call(source, service.at(protocol, family), server) for protocol in protocols for family in FAMILIES]
        return by_service + direct(source, server)

    def problem(self, call: Call, reply: Reply, expected: Outcome) -> str | None:
        """How a reply differs from the expected outcome."""
        if expected == "denied" and call.target.protocol == "tcp":
            return None if reply.error == "ConnectionRefusedError" else f"{call}: {reply}"
        if expected == "dropped":
            return None if reply.error == ("status 403" if call.target.protocol == "http" else "TimeoutError") else f"{call}: {reply}"
        if expected in ("refused", "denied"):
            return None if reply.error else f"{call}: {reply}"
        if reply.error == "TimeoutError" and expected == "plain":
            return f"{call}: {reply}; the request was seen on {sorted(self.wire.interfaces_with(reply.marker))}"
        if reply.error or reply.server != call.server.key or reply.client not in call.source.addresses:
            return f"{call}: {reply}"
        crossed = self.wire.interfaces_with(reply.marker)
        if expected == "plain":
            watched = call.server.veth if call.source.node is call.server.node else LINK
            return None if watched in crossed else f"{call}: no plain text on {watched}"
        if crossed:
            return f"{call}: plain text on {', '.join(sorted(crossed))}"
        return f"{call}: the route was not applied" if call.target.protocol == "http" and not reply.routed else None

    def problems(self, calls: Iterable[Call], expected: Outcome, timeout: float | None = None) -> list[str]:
        def problem(call: Call) -> str | None:
            silent = expected == "refused" or (expected == "denied" and call.target.protocol != "tcp")
            silent |= expected == "dropped" and call.target.protocol != "http"
            reply = client.call(call.source.netns, call.target, timeout or (self.silence if silent else self.timeout))
            return self.problem(call, reply, expected)

        return [*filter(None, in_parallel(problem, calls))]

    def expect(self, what: str, calls: list[Call], expected: Outcome) -> None:
        """Makes each call once. Unless it is refused, the right pod must respond and see the client's address."""
        found = self.problems(calls, expected)
        saw = "".join(f"\n{problem}" for problem in found[:12])
        self.must(f"{what}: {OUTCOMES[expected]}", not found, f"{len(calls) - len(found)} of {len(calls)} calls{saw}")

    def becomes(self, what: str, calls: list[Call], expected: Outcome, seconds: float = 20) -> None:
        timeout = None if expected == "refused" else self.cluster.slack
        self.eventually(f"{what}: all {len(calls)} {OUTCOMES[expected]},", lambda: self.problems(calls, expected, timeout)[:6], seconds)


@contextlib.contextmanager
def machine(run: Run, number: int) -> Iterator[Pod]:
    """A host among the pods of node 2 that is in no object."""
    host = Pod(f"machine/m{number}", run.cluster.nodes[1], (f"10.244.2.{number}", f"fd00:244:2::{number}"))
    try:
        yield host
    finally:
        host.delete()


@dataclasses.dataclass
class Held:
    """Connections and flows that stay open."""

    run: Run
    conversations: dict[Call, Conversation]

    def problems(self, expected: Outcome, timeout: float) -> list[str]:
        def problem(call: Call) -> str | None:
            self.conversations[call].socket.settimeout(timeout)
            return self.run.problem(call, self.conversations[call].call(), expected)

        return [found for found in in_parallel(problem, self.conversations) if found]

    def failing(self) -> list[str]:
        return self.problems("encrypted", self.run.timeout)

    def must_work(self) -> None:
        failing = self.failing()
        saw = "\n".join([f"{len(failing)} of {len(self.conversations)} failed", *failing[:6]])
        self.run.must("connections and flows from before the fault keep working", not failing, saw)

    def working(self) -> list[str]:
        return self.problems("refused", self.run.silence)


@dataclasses.dataclass(frozen=True)
class Check:
    summary: str
    function: Callable[[Run], None]
    short: bool


CHECKS: dict[str, Check] = {}


def check(short: bool = True) -> Callable[[Callable[[Run], None]], None]:
    """Registers a function under its name, with the first line of its docstring. `--short` runs the short ones."""
    def register(function: Callable[[Run], None]) -> None:
        CHECKS[function.__name__.replace("_", "-")] = Check((function.__doc__ or "").splitlines()[0], function, short)

    return register
