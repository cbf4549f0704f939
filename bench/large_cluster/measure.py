"""Measures one scenario."""

import dataclasses
import math
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from large_cluster import machine
from large_cluster.peers import Peer
from large_cluster.site import Site
from testkit import Failure

EDIT_PAUSE_SECONDS = 0.2
# Longer than the replacement of a pod takes.
WARM_UP_SECONDS = 4
# Figures by their heading.
Figures = dict[str, float]


@dataclasses.dataclass
class Totals:
    """Counters since the start."""

    time: float
    cpu: dict[Peer, float]
    replication_bytes: int
    commits: float
    idle_seconds: float
    replaced: int
    followers: dict[str, int]


def read_totals(site: Site) -> Totals:
    cpu = {peer: peer.cpu_seconds() for peer in site.peers()}
    return Totals(time.monotonic(), cpu, machine.replication_bytes(), site.leader.head()[1], machine.idle_seconds(),
                  site.cluster.replaced, site.followers.call("report"))


def percentile(values: list[float], part: float) -> float:
    return sorted(values)[math.ceil(len(values) * part) - 1]


def try_to_recover(site: Site) -> str:
    """Says what happens after a failed scenario. A mesh that only lacked CPU time must recover once the pods stop changing."""
    begun = time.monotonic()
    try:
        site.settle()
    except Failure as failure:
        return f"Without churn, the mesh did not recover: {failure}"
    return f"Without churn, the mesh recovered in {time.monotonic() - begun:.0f} s."


def measure(site: Site, scenario: Callable[[], None], replacements_per_second: float) -> Figures:
    """Times edits from the start of the scenario to its end, and then checks that the mesh converges."""
    is_over = threading.Event()

    def edit() -> list[float]:
        times = []
        while not is_over.wait(EDIT_PAUSE_SECONDS):
            times.append(site.edit())
        return times

    for peer in site.peers():
        # This resets the peak of its resident memory.
        (peer.proc / "clear_refs").write_text("5")
    failure = None
    with site.cluster.churning(replacements_per_second), ThreadPoolExecutor(1) as pool:
        time.sleep(WARM_UP_SECONDS)
        before = read_totals(site)
        editor = pool.submit(edit)
        try:
            scenario()
            is_over.set()
            times = editor.result()
            after = read_totals(site)
        except Failure as error:
            # The block must end normally, so that the changes that have begun are completed.
            failure = error
        finally:
            is_over.set()
    if failure:
        raise Failure(f"{failure}\n{try_to_recover(site)}")
    site.settle()
    seconds = after.time - before.time
    gateway = site.gateways[0]
    followers = {name: count - before.followers[name] for name, count in after.followers.items()}
    return {
        "seconds": seconds,
        "pods replaced a second": (after.replaced - before.replaced) / seconds,
        "commits a second": (after.commits - before.commits) / seconds,
        "edits timed": len(times),
        "an edit is live everywhere, p50, ms": percentile(times, 0.5) * 1000,
        "an edit is live everywhere, p99, ms": percentile(times, 0.99) * 1000,
        "the leader's CPU time, % of a core": (after.cpu[site.leader] - before.cpu[site.leader]) / seconds * 100,
        "the leader's peak memory, MiB": site.leader.memory("VmHWM") / 2**20,
        "the leader's traffic, MB a second": (after.replication_bytes - before.replication_bytes) / seconds / 1e6,
        "deltas to light followers a second": followers["deltas"] / seconds,
        "snapshots to light followers": followers["snapshots"],
        "streams opened by light followers": followers["streams"],
        "a gateway's CPU time, % of a core": (after.cpu[gateway] - before.cpu[gateway]) / seconds * 100,
        "a gateway's peak memory, MiB": gateway.memory("VmHWM") / 2**20,
        "idle time of the machine, %": (after.idle_seconds - before.idle_seconds) / seconds * 100,
    }
