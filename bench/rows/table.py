"""The rows: what each measures, and against what."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from rows import inspection, memory, policies, stalled, traffic
from rows.link import LINKS, Link
from rows.link_rows import OverLink, latency_beside_downloads, latency_of_bystander, share_of_bottleneck
from rows.memory import AtRest
from rows.profile import Profile
from rows.proxies import Lab
from rows.sample import Sample
from rows.traffic import Traffic
from rows.workload import IMAGE, KIB, LARGE, PAGE, PORT, VIDEO, Workload

MTU, JUMBO_MTU = 1500, 9001


@dataclass(frozen=True)
class Comparison:
    """Two contenders whose figures are divided within each round."""

    name: str
    base: str
    # The highest median ratio that meshgate aims for.
    target: float | None = None


@dataclass(frozen=True)
class Row:
    """One comparison."""

    title: str
    unit: str
    measure: Callable[[Lab, Sequence[str], Workload, Profile], dict[str, Sample]]
    workload: Workload
    # The proxy that runs in the same rounds.
    peer: str | None = None
    # The highest ratio to the peer or the published figure that meshgate aims for.
    target: float | None = None
    # Further proxies that run in the same rounds. The target applies to each.
    more_peers: Sequence[str] = ()
    # Whose figure it is, and the figure.
    published: tuple[str, float] | None = None
    # Whether further rounds would only repeat the result.
    once: bool = False
    # Further measurements of meshgate itself, each with the highest ratio to plain meshgate that it aims for.
    variants: dict[str, float | None] = field(default_factory=dict)
    # The lowest and the highest figure that meshgate aims for.
    band: tuple[float, float] | None = None
    # If there are any, nginx and HAProxy take part, and these replace the ratios that `peer` and `variants` give.
    compared: Sequence[Comparison] = ()
    # The highest figure with which the run succeeds.
    limit: float | None = None
    # Of the private network.
    mtu: int = MTU
    # A caveat, printed below the figures.
    note: str = ""


CPU, P99 = Traffic(traffic.cpu), Traffic(traffic.tail_latency, paced=True)
PER_REQUEST, PER_MIB = "µs of CPU per request", "µs of CPU per MiB"
P50 = "ms at p50"
ONE_DOWNLOAD = Workload(cross=True, body=LARGE, connections=1)
IMAGES = Workload(cross=True, body=IMAGE, connections=32)
BESIDE_DOWNLOADS = Workload(cross=True, connections=1, has_downloads=True)
DISTANT_CLIENT = OverLink(Link(round_trip_ms=80), ports=[PORT])
# Its queue holds half of what a round trip does.
BOTTLENECK = OverLink(LINKS["bottleneck"], share_of_bottleneck)
SHARE = "times the bytes of as many TCP flows"


def against_all(title: str, workload: Workload, target: float | None) -> Row:
    """A row of CPU time for which the cheapest of the other proxies counts."""
    return Row(title, PER_REQUEST, CPU, workload, "nginx", target, more_peers=("haproxy", "traefik"))


ROWS = {
    "cross-128": against_all("two nodes, 128 B, 64 connections", Workload(cross=True), 0.95),
    "cross-web": against_all("two nodes, a browser's request for 4 KiB", Workload(cross=True, body=PAGE, is_browser=True), 0.95),
    "cross-1m": Row("two nodes, 1 MiB, 8 connections", PER_REQUEST, CPU,
                    Workload(cross=True, body=LARGE, connections=8), "nginx", 1.6),
    "cross-1m-jumbo": Row("cross-1m with an MTU of 9,001", PER_REQUEST, CPU,
                          Workload(cross=True, body=LARGE, connections=8), "nginx", 0.85, mtu=JUMBO_MTU),
    "cross-tcp-jumbo": Row("cross-tcp with an MTU of 9,001", PER_MIB, CPU,
                           Workload(cross=True, listener="TCP", body=LARGE, connections=8), "haproxy", mtu=JUMBO_MTU),
    "cross-latency": Row("two nodes, one request at a time", "µs at p50", Traffic(traffic.median_latency),
                         Workload(cross=True, connections=1), "nginx", 1.1),
    "cross-p99": Row("two nodes, 128 B at a fixed rate", "µs at p99", P99, Workload(cross=True), "nginx"),
    "cross-tcp": Row("two nodes, bulk TCP, 8 connections", PER_MIB, CPU,
                     Workload(cross=True, listener="TCP", body=LARGE, connections=8), "haproxy"),
    "cross-post": Row("two nodes, 1 KiB each way, 64 connections", PER_REQUEST, CPU,
                      Workload(cross=True, body=KIB, upload=KIB), "haproxy"),
    "cross-single": Row("two nodes, 1 MiB, one request at a time", PER_MIB, CPU,
                        Workload(cross=True, body=LARGE, connections=1), "haproxy"),
    "cross-stalled": Row("two nodes, 999 connections, alone and beside a response that nobody reads", "ms at p99", stalled.measure,
                         Workload(cross=True, body=KIB, upload=KIB, connections=999), variants={"stalled": None}),
    "cross-threads": Row("two nodes with two worker threads each, 128 B", "% of a node's CPU time on its busiest thread",
                         Traffic(traffic.spread), Workload(cross=True, threads=2)),
    "link-delay": Row("1 MiB at a round trip of 8 ms", P50, OverLink(LINKS["delay"]), ONE_DOWNLOAD, "nginx", 1.2),
    "link-reorder": Row("1 MiB with 1 % reordering", P50, OverLink(LINKS["reorder"]), ONE_DOWNLOAD, "nginx", 1.3),
    "link-loss": Row("32 clients, 64 KiB, 0.5 % loss", P50, OverLink(LINKS["loss"]), IMAGES, "nginx", 1.3),
    "link-loss-free": Row("link-loss without loss", P50, OverLink(Link()), IMAGES, "nginx"),
    "link-loss-far": Row("link-loss at a round trip of 20 ms", P50, OverLink(Link(round_trip_ms=20, loss=0.005)), IMAGES, "nginx", 1.0),
    "link-mixed": Row("128 B beside 8 downloads, 0.1 % loss", P50, OverLink(Link(loss=0.001), latency_beside_downloads),
                      BESIDE_DOWNLOADS, "nginx", 1.0),
    "link-mixed-apart": Row("link-mixed with a second pair of proxies for the small requests", P50,
                            OverLink(Link(loss=0.001), latency_of_bystander), BESIDE_DOWNLOADS, "nginx"),
    "link-mixed-full": Row("128 B beside 8 downloads that fill a bottleneck", P50, OverLink(LINKS["bottleneck"], latency_beside_downloads),
                           BESIDE_DOWNLOADS, "nginx", 1.0),
    "link-shared": Row("8 downloads at a bottleneck", SHARE, BOTTLENECK, Workload(cross=True, body=LARGE, connections=8), band=(0.5, 1.5)),
    "link-shared-one": Row("one download at a bottleneck", SHARE, BOTTLENECK, ONE_DOWNLOAD, band=(0.5, 1.5)),
    "link-client": Row("8 MiB to a client at a round trip of 80 ms", P50, DISTANT_CLIENT, Workload(body=VIDEO, connections=1), "nginx"),
    "link-client-cross": Row("the same across two nodes", P50, DISTANT_CLIENT, Workload(cross=True, body=VIDEO, connections=1), "nginx"),
    "local-128": against_all("one node, HTTP/1.1, 128 B, 64 connections", Workload(), 0.95),
    "local-web": against_all("one node, a browser's request for 4 KiB", Workload(body=PAGE, is_browser=True), 0.95),
    "local-ingress": against_all("local-web on an Ingress, with the access log on",
                                 Workload(body=PAGE, is_browser=True, is_ingress=True, has_access_log=True), None),
    "local-ingress-h2": against_all("local-ingress over HTTP/2 with TLS, in a class that replaces ingress-nginx",
                                    Workload(listener="HTTPS", http2=True, connections=8, body=PAGE, is_browser=True, is_ingress=True,
                                             replaces_ingress_nginx=True, has_access_log=True), None),
    "local-filters": against_all("local-128 with header modifiers for both messages and a prefix rewrite", Workload(has_filters=True), None),
    "local-h2": against_all("one node, HTTP/2 over TLS, 128 B, 8 connections of 32 streams",
                            Workload(listener="HTTPS", http2=True, connections=8), 1.0),
    "local-1m": Row("one node, 1 MiB without TLS, 8 connections", PER_REQUEST, CPU,
                    Workload(body=LARGE, connections=8), "nginx", 0.9),
    "local-p99": Row("one node, 128 B at a fixed rate", "µs at p99", P99, Workload(), "nginx"),
    "local-tcp": Row("one node, bulk TCP, 8 connections", PER_MIB, CPU,
                     Workload(listener="TCP", body=LARGE, connections=8), "haproxy"),
    "idle-tls": Row("1,000 idle TLS connections", "KiB per connection", AtRest(memory.idle_connection),
                    Workload(listener="HTTPS", connections=1000), "haproxy", 0.7),
    "idle-many": Row("as many idle connections as possible", "connections", AtRest(memory.many_connections),
                     Workload(), once=True),
    "routes-memory": Row("a gateway with 5,000 routes", "MB resident", AtRest(memory.gateway), Workload(routes=5000),
                         target=1.0, published=("agentgateway's published 40 MB", 40)),
    "watch": Row("local-128 while nobody watches, and with tap or the dashboard open", PER_REQUEST, inspection.watched,
                 Workload(), variants={name: None if name == "again" else 1.05 for name in inspection.WATCHERS}),
    "scrape": Row("a gateway with 5,000 routes that have all had a request", "ms per scrape in the slower format",
                  AtRest(inspection.scrape), Workload(routes=5000), target=1.0, published=("100 ms", 100), once=True),
    "no-policy": Row("local-128 on a route without a policy, alone and beside a route that has one", PER_REQUEST,
                     policies.without_policy, Workload(), variants={"beside": 1.03}),
    "local-policies": Row("local-128 beside 1,000 policies in other namespaces", PER_REQUEST, CPU, Workload(policies=1000)),
    "cross-policies": Row("cross-128 beside 1,000 policies in other namespaces", PER_REQUEST, CPU, Workload(cross=True, policies=1000)),
    "jwt": Row("local-128 with a JWT that the peer has seen before", PER_REQUEST, policies.cached_token, Workload(),
               compared=[Comparison("unchecked", "meshgate"), Comparison("jwt", "meshgate", 1.2), Comparison("jwt", "haproxy")],
               note="HAProxy verifies the signature in every request, and meshgate only in the first"),
    "limit-even": Row("10 peers share a limit of 1,000 a second, even load", "admitted per second",
                      policies.SharedLimit(skewed=False), Workload(), once=True, band=(950, 1050)),
    "limit-skewed": Row("10 peers share a limit of 1,000 a second, 91 % of the load on one", "admitted per second",
                        policies.SharedLimit(skewed=True), Workload(), once=True, band=(950, 1050)),
}
