"""Measures requests over an imperfect link between two nodes, or to the client."""

import contextlib
import dataclasses
import statistics
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from rows import load, traffic
from rows.link import MIN_SHARED_SECONDS, Link, shrink_udp_buffers
from rows.profile import Profile
from rows.proxies import Contender, Entry, Lab
from rows.sample import Sample
from rows.workload import HOP_PORT, LARGE, Workload
from testkit import Failure
from testkit.peers import TUNNEL_PORT

# A peer learns the round trip from its first connection, and then dials one with larger windows.
SETTLE_SECONDS = 1
DOWNLOADS = Workload(cross=True, body=LARGE, connections=8)

Measurement = Callable[[Lab, Contender], tuple[float, int]]


def latency(lab: Lab, contender: Contender) -> tuple[float, int]:
    """The median in milliseconds, and the number of requests."""
    turn = load.wrk(contender.address, contender.workload, 2 * lab.options.seconds, lab.folder)
    return turn.latencies[0] / 1000, turn.requests


def latency_beside_downloads(lab: Lab, contender: Contender, bystander: Contender | None = None) -> tuple[float, int]:
    """The contender serves the downloads, and the small requests unless a bystander does."""
    with ThreadPoolExecutor() as pool:
        downloads = pool.submit(load.wrk, contender.address, DOWNLOADS, 2 * lab.options.seconds + 1, lab.new_folder("downloads"))
        time.sleep(0.5)
        median, requests = latency(lab, bystander or contender)
        return median, downloads.result().requests + (0 if bystander else requests)


def latency_of_bystander(lab: Lab, contender: Contender) -> tuple[float, int]:
    """The latency through a second pair of the same proxies, which shares only the core and the link with the downloads."""
    with lab.running([Entry("bystander", contender.name, contender.workload)]) as (bystander,):
        time.sleep(SETTLE_SECONDS)
        load.warm_up(bystander.address, bystander.workload)
        return latency_beside_downloads(lab, contender, bystander)


def share_of_bottleneck(lab: Lab, contender: Contender) -> tuple[float, int]:
    """What the contender downloads, divided by what as many TCP flows download meanwhile."""
    if "nginx" not in lab.options.programs:
        raise Failure("the TCP flows need nginx: add it to --peers")
    seconds = max(MIN_SHARED_SECONDS, lab.options.seconds)
    with lab.running([Entry("rival", "nginx", contender.workload)]) as (rival,), ThreadPoolExecutor() as pool:
        ours, theirs = pool.map(lambda it: load.wrk(it.address, it.workload, seconds, lab.new_folder("flows")), (contender, rival))
    return ours.received / theirs.received, ours.requests


@dataclasses.dataclass(frozen=True)
class OverLink:
    """A measurement in which the contenders take turns on a link."""

    link: Link
    measure: Measurement = latency
    # The link carries the packets from and to these ports. By default, those between two proxies.
    ports: Sequence[int] = (TUNNEL_PORT, HOP_PORT)

    def __call__(self, lab: Lab, names: Sequence[str], workload: Workload, _: Profile) -> dict[str, Sample]:
        """Runs one round."""
        values: dict[str, list[float]] = {name: [] for name in names}
        selectors = [f"iif lo {end} {port}" for end in ("sport", "dport") for port in self.ports]
        with contextlib.ExitStack() as stack:
            stack.enter_context(self.link.emulated(selectors, "127.0.0.1", lab.folder, lab.options.load_core))
            contenders = stack.enter_context(lab.contenders(names, workload))
            time.sleep(SETTLE_SECONDS)
            for contender in contenders:
                for process in contender.processes if lab.options.small_buffers else ():
                    shrink_udp_buffers(process)
                load.warm_up(contender.address, workload)
            for contender in traffic.alternating(contenders, lab.options.turns):
                before = traffic.counters(contender) if contender.nodes else None
                value, requests = self.measure(lab, contender)
                values[contender.name].append(value)
                if before is not None:
                    traffic.check_path(contender, before, requests)
        return {name: Sample(statistics.median(turns)) for name, turns in values.items()}
