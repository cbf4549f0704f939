"""Measures one round of a row under load: CPU time, latency, or the spread over threads."""

import contextlib
import math
import statistics
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TypeVar

from rows import load
from rows.profile import Profile
from rows.proxies import Contender, Entry, Lab
from rows.sample import Sample
from rows.workload import LARGE, Workload
from testkit import Failure
from testkit.metrics import total
from testkit.polling import poll

# The processes of a contender across nodes.
SIDES = ("sender", "receiver")
# A proxy that is less busy than this was waiting for the load.
SATURATED_PERCENT = 90
Item = TypeVar("Item")


@dataclass
class Tally:
    """The sums of a contender's turns."""

    requests: int = 0
    seconds: float = 0
    latencies: list[int] = field(default_factory=list)
    cpu: Counter[tuple[int, str]] = field(default_factory=Counter)
    # Seconds of CPU time of the load and the backend.
    load_cpu: float = 0
    # Connections that the backend accepted.
    dials: int = 0
    # Bytes of resident memory after the last turn, and the cores that the contender may use.
    resident: int = 0
    cores: int = 1

    def cost(self) -> float:
        """Microseconds of CPU time per request."""
        return self.cpu.total() / 1e3 / self.requests


def cpu(tally: Tally) -> Sample:
    """CPU time per request, of all processes together."""
    details = {"req/s": tally.requests / tally.seconds, "% busy": tally.cpu.total() / 1e7 / tally.seconds / tally.cores}
    return Sample(tally.cost(), details)


def utilization(tally: Tally) -> Sample:
    """CPU time per request, with the figures that show what limited the rate."""
    details = cpu(tally).details | {"% load busy": 100 * tally.load_cpu / tally.seconds, "MiB resident": tally.resident / 2**20,
                                    "dials/k": 1000 * tally.dials / tally.requests}
    return Sample(tally.cost(), details, "generator-limited" if details["% busy"] < SATURATED_PERCENT else "")


def median_latency(tally: Tally) -> Sample:
    """The median latency."""
    return Sample(statistics.median(tally.latencies), {"µs of CPU": tally.cost()})


def tail_latency(tally: Tally) -> Sample:
    """The 99th percentile of the latency, by nearest rank."""
    ranked = sorted(tally.latencies)
    details = {"µs at p50": statistics.median(ranked), "req/s": tally.requests / tally.seconds}
    return Sample(ranked[math.ceil(len(ranked) * 0.99) - 1], details)


def spread(tally: Tally) -> Sample:
    """The largest share that one thread has of its own node's CPU time."""
    details = {"µs of CPU": tally.cost()}
    busiest = 0.0
    for index, side in enumerate(SIDES):
        threads = {thread: used for (process, thread), used in sorted(tally.cpu.items()) if process == index}
        shares = {f"% {side} {thread}": 100 * used / sum(threads.values()) for thread, used in threads.items()}
        busiest = max(busiest, *shares.values())
        details |= {label: share for label, share in shares.items() if share >= 0.5}
    return Sample(busiest, details)


def counters(contender: Contender) -> Counter[str]:
    """What the metrics of meshgate's peers say about the path of the traffic."""
    near, far = contender.metrics(), contender.metrics(-1)
    return Counter({
        "picks": int(total(near, "meshgate_picks_total")),
        "local": int(total(near, "meshgate_picks_total", 'via="local"')),
        "tunnel": int(total(near, "meshgate_picks_total", 'via="tunnel"')),
        "opened": int(total(near, "meshgate_tunnel_streams_opened_total")),
        "hosted": int(total(far, "meshgate_tunnel_hosted_total")),
        "fallback": int(total(near, "meshgate_tunnel_fallback")),
    })


def check_path(contender: Contender, before: Counter[str], least: int) -> str:
    """Fails unless all of at least `least` requests or connections took the path that the row names."""
    cross = contender.workload.cross

    def took_path(after: Counter[str]) -> bool:
        rose = after - before
        if not cross:
            return rose["local"] == rose["picks"] and not rose["opened"]
        return rose["tunnel"] == rose["picks"] and min(rose["opened"], rose["hosted"]) >= least and not after["fallback"]

    # The receiver counts a stream when it ends, which can be after the load tool has exited.
    after = poll(lambda: counters(contender), 3, 0.1, until=took_path)
    if not took_path(after):
        path = "cross the tunnel over UDP" if cross else "stay on the node"
        raise Failure(f"the traffic of {contender.name} did not {path}: sent {least}, metrics rose by {dict(after - before)}")
    return "the peers' metrics confirm that the traffic crossed the tunnel" if cross else ""


def alternating(order: Sequence[Item], turns: int) -> list[Item]:
    """Each item once for each turn. Every second turn reverses the order."""
    return [item for turn in range(turns) for item in (order[::-1] if turn % 2 else order)]


@dataclass(frozen=True)
class Traffic:
    """A measurement in which the contenders take turns."""

    figure: Callable[[Tally], Sample]
    paced: bool = False
    # By default, each program runs once with the row's workload.
    entries: Sequence[Entry] = ()

    def turn(self, lab: Lab, contender: Contender, tally: Tally) -> None:
        """Puts one contender under load."""
        workload = contender.workload
        connections = lab.backend_connections()
        load_cpu = lab.load_cpu()
        before = contender.cpu()
        if self.paced:
            turn = load.paced(contender.address, workload, lab.options.seconds, lab.options.rate, lab.folder)
        else:
            turn = load.saturate(contender.address, workload, lab.options.seconds, lab.folder)
        tally.cpu += contender.cpu() - before
        tally.load_cpu += lab.load_cpu() - load_cpu
        tally.dials += lab.backend_connections() - connections - 1
        tally.resident = sum(process.memory() for process in contender.processes)
        tally.requests += turn.requests
        tally.seconds += turn.seconds
        tally.latencies += turn.latencies

    def __call__(self, lab: Lab, names: Sequence[str], workload: Workload, profile: Profile) -> dict[str, Sample]:
        """Runs one round."""
        entries = [entry for name in names for entry in self.entries or [Entry(name, name, workload)] if entry.program == name]
        tallies = {entry.name: Tally(cores=1 + entry.workload.both_cores) for entry in entries}
        profiled = {entry.name for entry in entries if lab.options.perf and entry.program == "meshgate"}
        with lab.running(entries) as contenders:
            for contender in contenders:
                load.warm_up(contender.address, contender.workload)
            before = {contender.name: counters(contender) for contender in contenders if contender.nodes}
            for contender in alternating(contenders, lab.options.turns):
                with profile.record(contender.processes) if contender.name in profiled else contextlib.nullcontext():
                    self.turn(lab, contender, tallies[contender.name])
            samples = {}
            for contender in contenders:
                tally = tallies[contender.name]
                sample = self.figure(tally)
                note = sample.note
                if workload.body == LARGE:
                    sample.details["MiB/s"] = sample.details.pop("req/s")
                if contender.nodes:
                    least = workload.connections * lab.options.turns if workload.listener == "TCP" else tally.requests
                    note = check_path(contender, before[contender.name], least) or note
                samples[contender.name] = Sample(sample.value, sample.details, note)
        return samples
