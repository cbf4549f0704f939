"""The part `posts` of conformance/sleep: numbered POSTs around sleeps, a failover and the leader's death."""

import collections
import concurrent.futures
import contextlib
import random
import signal
import time
from collections.abc import Iterable

from mesh import Report, until
from sleepers import PERIOD, TIMEOUT, Stage, Web, with_standby

TOTAL = 10_000
WORKLOADS, ROUNDS, CLIENTS, POSTS_EACH = 6, 7, 4, 50
# The rest goes to the route that fails over, at this many a second.
STEADY_RATE = 20
# The test means little with fewer.
MIN_SLEEPS = 10


def post_all(web: Web, names: Iterable[str], max_pause: float) -> dict[str, str]:
    """Sends each POST once, at a random node. Returns the results by name."""
    results = {}
    with contextlib.closing(web.connect(random.choice(list(web.stage.lab.nodes)))) as connection:
        for name in names:
            time.sleep(random.uniform(0, max_pause))
            results[name] = web.send(connection, f"/record?{name}", name.encode())
    return results


def bursts(web: Web) -> dict[str, str]:
    """Each burst begins when the workload may be about to sleep, or just after it has been scaled to zero."""
    results: dict[str, str] = {}
    with concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
        for burst in range(ROUNDS):
            if burst % 3 == 2:
                web.until_replicas(0)
                time.sleep(random.choice((0, random.uniform(0, 1.5))))
            elif burst:
                time.sleep(PERIOD + random.uniform(-0.2, 2.5))
            names = [[f"{web.name}.{burst}.{client}.{number}" for number in range(POSTS_EACH)] for client in range(CLIENTS)]
            for sent in pool.map(lambda some: post_all(web, some, 0.03), names):
                results |= sent
    return results


def disturb(on: Stage, primary: Web) -> None:
    def served_by_spare() -> int:
        return sum(pod.startswith("spare-") and name.startswith("primary.") for pod, name in on.records())

    time.sleep(PERIOD)
    on.app.kubectl("scale", "deployment/primary", "--replicas=0")
    until("the standby serves", lambda: served_by_spare() > 100, TIMEOUT, 1)
    on.app.kubectl("scale", "deployment/primary", "--replicas=1")
    primary.until_ready()
    time.sleep(random.uniform(0, PERIOD))
    on.lab.ahead()
    until("another reconciler leads", on.lab.end_leader(signal.SIGKILL), TIMEOUT, 0.5)


def posts(on: Stage, report: Report) -> None:
    nodes = list(on.lab.nodes)
    sleepers = [Web(on, f"posts{number}", nodes[number % len(nodes)]) for number in range(WORKLOADS)]
    primary, spare = Web(on, "primary").without_label(), Web(on, "spare", "node1").without_label()
    del primary.service["metadata"]["annotations"]
    # Someone else stops this pod, so it must go on serving until the gateways have heard of that.
    primary.container["args"][-1] = "3s"
    policies = [with_standby(primary, spare), with_standby(sleepers[0], spare)]
    everything = [*sleepers, primary, spare]
    steady = [f"primary.{number}" for number in range(TOTAL - WORKLOADS * ROUNDS * CLIENTS * POSTS_EACH)]
    with on.having(*policies, *(item for web in everything for item in web.objects())), concurrent.futures.ThreadPoolExecutor(WORKLOADS + 2) as pool:
        until("the primary and the standby serve", lambda: all(web.has_served(web.request(node=node)) for web in (primary, spare) for node in nodes),
              TIMEOUT, 0.5)
        until("every route is served", lambda: all(web.request(node=node).startswith("200 ") for web in sleepers for node in nodes), TIMEOUT, 0.5)
        begun = time.monotonic()
        clients = [pool.submit(bursts, web) for web in sleepers]
        clients += [pool.submit(post_all, primary, half, 4 / STEADY_RATE) for half in (steady[::2], steady[1::2])]
        disturb(on, primary)
        results = {name: result for client in clients for name, result in client.result().items()}
        sleeps = sum(web.scalings(begun).count(0) for web in sleepers)
        standby_events = primary.events("StandbyInUse")
    records = [(pod, name) for pod, name in on.records() if name in results]
    arrivals = collections.Counter(name for _, name in records)
    failed = [f"{name}: {result}" for name, result in results.items() if not result.startswith("200 ")]
    wrong = [f"{name} arrived {arrivals[name]} times" for name in results if arrivals[name] != 1]
    moved = collections.Counter(name.split(".")[0] for pod, name in records if pod.startswith("spare-"))
    report.holds(f"{len(failed)} of {len(results)} POSTs failed", not failed and len(results) == TOTAL, "; ".join(failed[:5]))
    report.holds("each POST arrived exactly once", not wrong, "; ".join(wrong[:5]))
    report.holds(f"workloads were scaled to zero {sleeps} times meanwhile, at least {MIN_SLEEPS}", sleeps >= MIN_SLEEPS)
    report.holds(f"the standby got {moved['primary']} POSTs for a stopped workload, and {moved['posts0']} for a sleeping one",
                 moved["primary"] and moved["posts0"])
    report.holds("a request that moves to the standby also wakes the workload", 1 in sleepers[0].scalings(begun)[1:])
    report.holds("the route has the Event StandbyInUse", standby_events)
