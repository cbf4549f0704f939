"""Measures whether a stream that nobody reads delays the other streams of the tunnel."""

import contextlib
import http.client
import random
import statistics
from collections.abc import Iterator, Sequence

from rows import load, traffic
from rows.profile import Profile
from rows.proxies import Contender, Lab
from rows.sample import Sample
from rows.workload import HOST, HUGE, LARGE, Workload
from testkit import Failure

# More than all socket buffers and stream windows on the way hold.
BEYOND_BUFFERS = 32 * LARGE
# A shorter turn would mostly measure how the connections are opened.
MIN_SECONDS = 5


@contextlib.contextmanager
def stalled_reader(contender: Contender) -> Iterator[None]:
    """Leaves a huge response unread. Fails unless it continues afterwards, which shows that the stream stayed open."""
    with contextlib.closing(http.client.HTTPConnection(*contender.address, timeout=30)) as connection:
        connection.request("GET", f"/{HUGE}", headers={"Host": HOST})
        response = connection.getresponse()
        yield
        if len(response.read(BEYOND_BUFFERS)) != BEYOND_BUFFERS:
            raise Failure(f"the stalled response, with status {response.status}, ended early")


def measure(lab: Lab, names: Sequence[str], workload: Workload, _: Profile) -> dict[str, Sample]:
    """The p99 latency of each contender, and of meshgate beside a stalled reader, in random order."""
    with lab.contenders(names, workload) as started:
        for contender in started:
            load.warm_up(contender.address, workload)
        contenders = {contender.name: contender for contender in started}
        contenders["stalled"] = contenders["meshgate"]
        latencies: dict[str, list[float]] = {name: [] for name in contenders}
        for name in traffic.alternating(random.sample(list(contenders), len(contenders)), lab.options.turns):
            contender = contenders[name]
            with stalled_reader(contender) if name == "stalled" else contextlib.nullcontext():
                before = traffic.counters(contender)
                turn = load.wrk(contender.address, workload, max(MIN_SECONDS, lab.options.seconds), lab.folder)
            traffic.check_path(contender, before, turn.requests)
            latencies[name].append(turn.p99 / 1000)
    return {name: Sample(statistics.median(values)) for name, values in latencies.items()}
