"""Tests the MetricTemplates of docs/guides/flagger.md with a real peer and Prometheus. `.ci/monitoring` runs it.

Flagger does not run. The test writes the objects that its providers write, and fills in the queries as it does.
"""

import contextlib
import dataclasses
import functools
import itertools
import math
import re
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import yaml
from inpod import client
from inpod.netns import Netns
from monitoring import Results, main
from prometheus import Prometheus
from sources import MANIFESTS
from testkit import objects, peers, polling

TEMPLATES = MANIFESTS / "examples/flagger/metric-templates.yaml"
GUIDE = MANIFESTS.parent / "docs/guides/flagger.md"
ERROR_RATE = "meshgate-error-rate"
LATENCY = "meshgate-latency"
INTERVAL = "6s"
# How long a query may take to reach its value. Only a failing test waits this long.
TIMEOUT = 60
SLOW_SECONDS = 0.6
POD_PORT = 8080
# Each of Flagger's providers has a namespace of its name, and a port of the peer.
PORTS = {"gatewayapi": 8000, "nginx": 80}
# The addresses of the pods, by how they respond.
PODS = {behavior: f"127.0.9.{number}" for number, behavior in enumerate(("healthy", "failing", "aborting", "slow"), 1)}
Range = tuple[float, float]
FAST = (0.01, 500)
SLOW = (500, 2500)


@dataclasses.dataclass(frozen=True)
class Release:
    """A release in progress, and the values that the templates must have for it. `None` stands for no value."""

    service: str
    primary: list[str]
    canary: list[str]
    error_rate: Range | None
    latency: Range | None
    weight: int = 50


RELEASES = [
    Release("good", primary=["failing", "slow"], canary=["healthy"], error_rate=(0, 0), latency=FAST),
    Release("failing", primary=["healthy"], canary=["failing"], error_rate=(40, 60), latency=FAST),
    Release("aborting", primary=["healthy"], canary=["aborting"], error_rate=(100, 100), latency=FAST),
    Release("no-pods", primary=["healthy"], canary=[], error_rate=(100, 100), latency=FAST),
    Release("slow", primary=["healthy"], canary=["slow"], error_rate=(0, 0), latency=SLOW),
    Release("unused", primary=["healthy"], canary=["healthy"], error_rate=None, latency=None, weight=0),
]


class Pod(BaseHTTPRequestHandler):
    """Responds as `PODS` says for its address. A failing pod fails every second request for each host."""

    statuses = {f"{release.service}.{provider}.test": itertools.cycle((200, 500)) for release in RELEASES for provider in PORTS}

    def do_GET(self) -> None:
        address = self.connection.getsockname()[0]
        if address == PODS["slow"]:
            time.sleep(SLOW_SECONDS)
        self.send_response(next(self.statuses[self.headers["host"]]) if address == PODS["failing"] else 200)
        self.send_header("content-length", "100" if address == PODS["aborting"] else "2")
        self.end_headers()
        self.wfile.write(b"ok")

    def log_message(self, *_: object) -> None:
        pass


def service(key: str, pods: list[str]) -> list[objects.Object]:
    return objects.service(key, POD_PORT, peers.node_name(1), [PODS[pod] for pod in pods])


def weighted_route(release: Release) -> list[objects.Object]:
    """What the provider `gatewayapi:v1` writes."""
    key = f"gatewayapi/{release.service}"
    weights = {"primary": 100 - release.weight, "canary": release.weight}
    backends = [{"name": f"{release.service}-{role}", "port": POD_PORT, "weight": weight} for role, weight in weights.items()]
    rule = objects.with_prefix("/", {"backendRefs": backends})
    route = objects.route(key, "web", [rule], hostnames=[f"{release.service}.gatewayapi.test"])
    return [route, *service(f"{key}-primary", release.primary), *service(f"{key}-canary", release.canary)]


def canary_ingress(release: Release) -> list[objects.Object]:
    """The user's Ingress, and the copy that the provider `nginx` writes."""
    def ingress(name: str, annotations: objects.Object) -> objects.Object:
        path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": name, "port": {"name": "main"}}}}
        rule = {"host": f"{release.service}.nginx.test", "http": {"paths": [path]}}
        return objects.ingress(f"nginx/{name}", "meshgate", annotations, rules=[rule])

    canary = f"{release.service}-canary"
    annotations = {"nginx.ingress.kubernetes.io/canary": "true", "nginx.ingress.kubernetes.io/canary-weight": str(release.weight)}
    services = [*service(f"nginx/{release.service}", release.primary), *service(f"nginx/{canary}", release.canary)]
    return [ingress(release.service, {}), ingress(canary, annotations), *services]


def all_objects() -> list[objects.Object]:
    return [
        objects.gateway_class(),
        objects.gateway("gatewayapi/web", [objects.listener("http", PORTS["gatewayapi"])]),
        objects.make(objects.NETWORKING_API, "IngressClass", "meshgate", spec={"controller": objects.INGRESS_CONTROLLER}),
        *(one for release in RELEASES for one in weighted_route(release) + canary_ingress(release)),
    ]


class Analysis:
    """Evaluates the templates as Flagger does."""

    def __init__(self, prometheus: Prometheus) -> None:
        self.prometheus = prometheus
        self.queries = {one["metadata"]["name"]: one["spec"]["query"] for one in yaml.safe_load_all(TEMPLATES.read_text())}

    def value(self, template: str, namespace: str, release: Release) -> float | None:
        variables = {"namespace": namespace, "service": release.service, "interval": INTERVAL}
        query = re.sub(r"{{ (\w+) }}", lambda found: variables[found[1]], self.queries[template])
        # Flagger sends one line, so a comment would swallow the rest of the query.
        series = self.prometheus.query(re.sub(r"\s+", " ", query))
        value = float(series[-1]["value"][1]) if series else math.nan
        return None if math.isnan(value) else round(value, 2)

    def expect(self, results: Results, template: str, namespace: str, release: Release, expected: Range | None) -> None:
        def holds(value: float | None) -> bool:
            if value is None or expected is None:
                return value is None and expected is None
            return expected[0] <= value <= expected[1]

        value = polling.poll(lambda: self.value(template, namespace, release), TIMEOUT, 0.5, until=holds)
        wanted = f"is from {expected[0]:g} to {expected[1]:g}" if expected else "has no value"
        observed = "no value" if value is None else f"{value:g}"
        results.must(f"{template} of {namespace}/{release.service} {wanted}", not holds(value) and observed, observed)


def check_guide(results: Results, analysis: Analysis) -> None:
    canary = yaml.safe_load(re.findall(r"```yaml\n(.*?)```", GUIDE.read_text(), re.DOTALL)[0])
    used = {metric["templateRef"]["name"] for metric in canary["spec"]["analysis"]["metrics"]}
    results.must("the guide's Canary uses exactly the shipped templates", used ^ analysis.queries.keys())


def check_releases(results: Results, analysis: Analysis, netns: Netns) -> None:
    cases = list(itertools.product(PORTS, RELEASES))
    with contextlib.ExitStack() as traffic:
        for provider, release in cases:
            target = client.Target("http", peers.gateway_address(1), PORTS[provider])
            request = functools.partial(client.get, netns, target, "/", f"{release.service}.{provider}.test")
            traffic.enter_context(polling.repeating(request, 0.1))
        # A value from a few requests could be right by chance.
        time.sleep(int(INTERVAL.removesuffix("s")))
        for provider, release in cases:
            # As in ingress-nginx, a canary Ingress without pods gets no requests.
            is_skipped = provider == "nginx" and not release.canary
            analysis.expect(results, ERROR_RATE, provider, release, None if is_skipped else release.error_rate)
            analysis.expect(results, LATENCY, provider, release, None if is_skipped else release.latency)
    print("The requests stop", flush=True)
    for template in analysis.queries:
        analysis.expect(results, template, "gatewayapi", RELEASES[0], None)


def run(folder: Path, results: Results) -> None:
    netns = Netns(folder / "netns")
    netns.ip("link set lo up")
    prometheus = Prometheus(folder, netns)
    prometheus.process.start()
    mesh = peers.MeshFolder(folder, folder / "meshgate")
    mesh.put("objects.yaml", all_objects())
    with netns.entered(), mesh.peer(1, listen={"address": peers.gateway_address(1)}) as peer:
        for address in PODS.values():
            threading.Thread(target=ThreadingHTTPServer((address, POD_PORT), Pod).serve_forever, daemon=True).start()
        polling.wait_until("get scraped", lambda: prometheus.ready() and prometheus.query("meshgate_leader == 1"), [peer], TIMEOUT, 0.5)
        print("Flagger's MetricTemplates", flush=True)
        analysis = Analysis(prometheus)
        check_guide(results, analysis)
        check_releases(results, analysis, netns)


if __name__ == "__main__":
    sys.exit(main(run))
