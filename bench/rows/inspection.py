"""Measures one round of what inspection costs: a request while somebody watches, and a scrape."""

import contextlib
import http.client
import random
import re
import statistics
import time
from collections import Counter
from collections.abc import Sequence

from rows import client, load, traffic, watchers
from rows.profile import Profile
from rows.proxies import Contender, Lab
from rows.sample import Sample
from rows.traffic import Tally, Traffic
from rows.workload import Workload
from testkit import Failure, metrics
from testkit.peers import METRICS_PORT, own_address

# The further turns of the same meshgate process. `again` has no watcher, and so shows the noise.
WATCHERS: dict[str, watchers.Watcher] = {
    "again": watchers.nobody, "tap": watchers.tap, "tap-none": watchers.filtered_tap, "dashboard": watchers.dashboard,
}
FORMATS = {"text": "text/plain", "OpenMetrics": "application/openmetrics-text"}
SCRAPES = 21
TIMEOUT_SECONDS = 30


def watched(lab: Lab, names: Sequence[str], workload: Workload, profile: Profile) -> dict[str, Sample]:
    """CPU time per request with each watcher and with none, in random order. Every second turn reverses that order."""
    with lab.contenders(names, workload) as started:
        contenders = {contender.name: contender for contender in started}
        for contender in started:
            load.warm_up(contender.address, workload)
        contenders |= dict.fromkeys(WATCHERS, contenders["meshgate"])
        tallies = {name: Tally() for name in contenders}
        seen: dict[str, Counter[str]] = {name: Counter() for name in contenders}
        order = random.sample(list(contenders), len(contenders))
        for name in traffic.alternating(order, lab.options.turns):
            contender = contenders[name]
            tally = tallies[name]
            before = tally.requests
            with WATCHERS.get(name, watchers.nobody)(lab, contender, workload) as check:
                profiled = lab.options.perf and name in ("tap", "dashboard")
                with profile.record(contender.processes) if profiled else contextlib.nullcontext():
                    Traffic(traffic.cpu).turn(lab, contender, tally)
                seen[name].update(check(tally.requests - before))
    samples = {name: traffic.cpu(tally) for name, tally in tallies.items()}
    return {name: Sample(sample.value, sample.details | seen[name]) for name, sample in samples.items()}


def scrape_once(contender: Contender, accept: str) -> tuple[float, bytes]:
    """Milliseconds from connecting to the last byte, and the body."""
    address = own_address(contender.nodes[0])
    with contextlib.closing(http.client.HTTPConnection(address, METRICS_PORT, timeout=TIMEOUT_SECONDS)) as connection:
        begun = time.perf_counter()
        connection.request("GET", "/metrics", headers={"Accept": accept})
        response = connection.getresponse()
        body = response.read()
        took = time.perf_counter() - begun
    kind = response.getheader("Content-Type", "")
    if response.status != 200 or not kind.startswith(accept):
        raise Failure(f"a scrape for {accept} got status {response.status} and {kind!r}")
    return took * 1000, body


def coverage(contender: Contender, workload: Workload, body: bytes) -> str:
    """Describes a scrape. Fails unless it counts a request for each route."""
    series = metrics.parse(body.decode())
    counted = metrics.total(series, "meshgate_http_requests_total")
    if counted < workload.routes:
        raise Failure(f"the metrics of {contender.name} count {counted:,.0f} of {workload.routes:,} requests")
    routes = len(set(re.findall(rb'route="bench/r\d+"', body)))
    return f"{len(series):,} series; {routes:,} routes have series of their own"


def scrape(_: Lab, contender: Contender, workload: Workload) -> Sample:
    """The median time of a scrape in the slower of the two formats, which take turns."""
    client.request_every_rule(contender.address, workload)
    times: dict[str, list[float]] = {name: [] for name in FORMATS}
    bodies = {}
    for _turn in range(SCRAPES):
        for name, accept in FORMATS.items():
            took, bodies[name] = scrape_once(contender, accept)
            times[name].append(took)
    details: dict[str, float] = {}
    for name, body in bodies.items():
        details |= {f"ms as {name}": statistics.median(times[name]), f"MB as {name}": len(body) / 1e6}
    notes = dict.fromkeys(coverage(contender, workload, body) for body in bodies.values())
    return Sample(max(map(statistics.median, times.values())), details, " or ".join(notes))
