"""Measures one round of a row under load: CPU time, latency, or the spread over threads."""

import contextlib
import math
import statistics
import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from rows import load
from rows.client import total
from rows.profile import Profile
from rows.proxies import Contender, Lab
from rows.sample import Sample
from rows.system import Failure
from rows.workload import LARGE, Workload


@dataclass
class Tally:
    """The sums of a contender's turns."""

    requests: int = 0
    seconds: float = 0
    latencies: list[int] = field(default_factory=list)
    cpu: Counter[tuple[int, str]] = field(default_factory=Counter)

    def cost(self) -> float:
        """Microseconds of CPU time per request."""
        return self.cpu.total() / 1e3 / self.requests


def cpu(tally: Tally) -> Sample:
    """CPU time per request, of all processes together."""
    details = {"req/s": tally.requests / tally.seconds, "% busy": tally.cpu.total() / 1e7 / tally.seconds}
    return Sample(tally.cost(), details)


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
    for index, side in enumerate(("sender", "receiver")):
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
        "local": int(total(near, 'meshgate_picks_total{via="local"')),
        "tunnel": int(total(near, 'meshgate_picks_total{via="tunnel"')),
        "opened": int(total(near, "meshgate_tunnel_streams_opened_total")),
        "hosted": int(total(far, "meshgate_tunnel_hosted_total")),
        "fallback": int(total(near, "meshgate_tunnel_fallback")),
    })


def check_path(contender: Contender, workload: Workload, before: Counter[str], least: int) -> str:
    """Fails unless all of at least `least` requests or connections took the path that the row names."""
    # The receiver counts a stream when it ends, which can be after the load tool has exited.
    for _ in range(30):
        after = counters(contender)
        rose = after - before
        if not workload.cross and rose["local"] == rose["picks"] and not rose["opened"]:
            return ""
        crossed = rose["tunnel"] == rose["picks"] and min(rose["opened"], rose["hosted"]) >= least
        if workload.cross and crossed and not after["fallback"]:
            return "the peers' metrics confirm that the traffic crossed the tunnel"
        time.sleep(0.1)
    path = "cross the tunnel over UDP" if workload.cross else "stay on the node"
    raise Failure(f"the traffic of {contender.name} did not {path}: sent {least}, metrics rose by {dict(rose)}")


@dataclass(frozen=True)
class Traffic:
    """A measurement in which the contenders take turns."""

    figure: Callable[[Tally], Sample]
    paced: bool = False

    def turn(self, lab: Lab, contender: Contender, workload: Workload, tally: Tally) -> None:
        """Puts one contender under load."""
        before = contender.cpu()
        if self.paced:
            turn = load.paced(contender.address, workload, lab.options.seconds, lab.options.rate, lab.folder)
        else:
            turn = load.saturate(contender.address, workload, lab.options.seconds, lab.folder)
        tally.cpu += contender.cpu() - before
        tally.requests += turn.requests
        tally.seconds += turn.seconds
        tally.latencies += turn.latencies

    def __call__(self, lab: Lab, names: Sequence[str], workload: Workload, profile: Profile) -> dict[str, Sample]:
        """Runs one round. Every second turn reverses the order."""
        tallies = {name: Tally() for name in names}
        with lab.contenders(names, workload) as contenders:
            for contender in contenders:
                load.warm_up(contender.address, workload)
            before = {contender.name: counters(contender) for contender in contenders if contender.nodes}
            for turn in range(lab.options.turns):
                for contender in contenders[::-1] if turn % 2 else contenders:
                    profiled = lab.options.perf and contender.name == "meshgate"
                    with profile.record(contender.processes) if profiled else contextlib.nullcontext():
                        self.turn(lab, contender, workload, tallies[contender.name])
            samples = {}
            for contender in contenders:
                tally = tallies[contender.name]
                sample, note = self.figure(tally), ""
                if workload.body == LARGE:
                    sample.details["MiB/s"] = sample.details.pop("req/s")
                if contender.nodes:
                    least = workload.connections * lab.options.turns if workload.listener == "TCP" else tally.requests
                    note = check_path(contender, workload, before[contender.name], least)
                samples[contender.name] = Sample(sample.value, sample.details, note)
        return samples
