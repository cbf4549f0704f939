"""Tests the alerts and dashboards. `.ci/monitoring` runs it.

The peers are those of `chaos/ambient`: two gateways with enrolled pods, and a reconciler, in private namespaces.
"""

import argparse
import contextlib
import json
import math
import re
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import transcript
import yaml
from inpod import client, server
from inpod.cluster import Broken, Cluster
from inpod.main import print_logs
from inpod.node import USER
from inpod.objects import network_policy
from prometheus import MINUTE, NO_CNI_PLUGIN, TARGETS, Prometheus
from sources import ALERTS, MANIFESTS, alert_rules
from testkit import namespaces, objects, polling, tls

CASES = ALERTS.with_suffix(".test.yaml")
DASHBOARDS = MANIFESTS / "components/dashboards"
# Has a section for each alert. An alert's runbook is that section, or a section of another guide.
ALERT_LIST = "docs/guides/troubleshooting.md"
# Only a leader on Kubernetes has this metric, so its queries need only be valid. conformance/sleep checks its series.
KUBERNETES_METRIC = "meshgate_sleep_state"
# How long an alert may take to fire or resolve. Only a failing test waits this long.
TIMEOUT = 120
# Multiplies the time limits of chaos/inpod.
SLACK = 4
STREAM_PORT = 8700
Call = Callable[[], Any]


class Results:
    def __init__(self) -> None:
        self.passed = self.failed = 0

    def must(self, rule: str, problems: object, observed: object = "yes") -> None:
        transcript.line("FAIL" if problems else "held", transcript.finding(rule, problems or observed))
        self.passed, self.failed = self.passed + (not problems), self.failed + bool(problems)


def check_files(results: Results) -> None:
    print("The rule file", flush=True)
    for command in (["check", "rules", "--lint-fatal", str(ALERTS)], ["test", "rules", str(CASES)]):
        done = subprocess.run(["promtool", *command], capture_output=True, text=True, timeout=600, check=False)
        results.must(f"`promtool {command[0]} rules` passes", done.returncode and done.stdout + done.stderr)
    cases = [case for test in yaml.safe_load(CASES.read_text())["tests"] for case in test.get("alert_rule_test", [])]
    for fires, what in ((True, "fires"), (False, "stays silent")):
        tested = {case["alertname"] for case in cases if bool(case["exp_alerts"]) == fires}
        results.must(f"every alert has a case in which it {what}", sorted(alert_rules().keys() - tested))

    def has_section(name: str, link: str) -> bool:
        page, _, anchor = link.partition("#")
        headings = re.findall(r"(?m)^#+ (.*)", (MANIFESTS.parent / page).read_text())
        is_listed = f"\n### {name}\n" in (MANIFESTS.parent / ALERT_LIST).read_text()
        return is_listed and (page != ALERT_LIST or anchor == name.lower()) and anchor in (one.lower().replace(" ", "-") for one in headings)

    links = {name: rule["annotations"]["runbook_url"] for name, rule in alert_rules().items()}
    results.must("every alert links to its section of the guide", [link for name, link in links.items() if not has_section(name, link)])


def route(name: str, backend: str, host: str | None = None) -> objects.Object:
    return objects.route(f"vault/{name}", "edge", [objects.forward(backend)], hostnames=[host or f"{name}.test"])


def standby_route(name: str, backend: str, standby: str) -> list[objects.Object]:
    rule = {"backendRefs": [{"name": backend, "port": 80}, {"name": standby, "port": 80, "weight": 0}]}
    policy = {"targetRefs": [{"kind": "HTTPRoute", "name": name}], "backend": {"standby": [{"name": standby}]}}
    return [objects.route(f"vault/{name}", "edge", [rule], hostnames=[f"{name}.test"]),
            objects.make(objects.MESHGATE_API, "RoutePolicy", f"vault/{name}", spec=policy)]


def waiting_route(name: str) -> list[objects.Object]:
    """A route to a Service like that of a sleeping workload: it has no endpoints, and its traffic waits."""
    waits = {"annotations": {"meshgate.dev/wait-for-endpoints": "2s"}}
    return [route(name, name), objects.make("v1", "Service", f"vault/{name}", waits, spec={"ports": [{"port": 80}]})]


def https_gateway(folder: Path, name: str, port: int, days: int) -> list[objects.Object]:
    """A Gateway whose certificate expires in so many days."""
    secret = objects.tls_secret(f"vault/{name}", tls.self_signed(folder, f"{name}.test", name, days))
    return [secret, objects.gateway(f"vault/{name}", [objects.listener("main", port, "HTTPS", secret=name)])]


@contextlib.contextmanager
def traffic(*calls: Call) -> Iterator[None]:
    """Repeats each call a few times a second. Prometheus judges the outcomes."""
    done = threading.Event()

    def repeat(call: Call) -> None:
        while not done.wait(0.2):
            call()

    threads = [threading.Thread(target=repeat, args=(call,)) for call in calls]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        done.set()
        for thread in threads:
            thread.join()


class Scenario:
    def __init__(self, folder: Path, results: Results) -> None:
        self.cluster, self.results = Cluster(folder, SLACK), results
        self.one, self.two = self.cluster.nodes
        self.prometheus = Prometheus(folder, self.one.netns)
        self.firing: set[str] = set()
        self.started = self.checked = time.time()

    def request(self, name: str) -> Call:
        return lambda: client.get(self.one.netns, self.one.gateway, "/", f"{name}.test")

    def call(self, source: str, target: client.Target) -> Call:
        return lambda: client.call(self.cluster.pods[source].netns, target, 2)

    def call_from_node(self, target: client.Target) -> Call:
        return lambda: client.call(self.one.netns, target, 2)

    def edit_for(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.cluster.apply()
            time.sleep(1)

    def across_nodes(self) -> list[Call]:
        """Routed requests, TCP and UDP from node 1 to node 2."""
        far = self.cluster.services["vault/far"]
        return [self.request("app"), *(self.call("vault/client", far.at(protocol)) for protocol in ("http", "tcp", "udp"))]

    def expect(self, *alerts: str, mentioning: str = "") -> None:
        """Waits until exactly these alerts fire and no other is pending. No other may have fired since the last time."""
        expected = {f"Meshgate{alert}" for alert in alerts}

        def differing() -> set[str]:
            return (expected - self.prometheus.fired(self.checked)) | (self.prometheus.active() - expected)

        wrong = polling.remaining(differing, TIMEOUT, 0.5)
        missing = wrong & expected
        others = wrong - expected
        now, descriptions = time.time(), self.prometheus.descriptions()
        others |= self.prometheus.fired(self.checked) - expected - self.firing
        problems = [f"{alert} did not fire" for alert in missing] + [f"unexpected {alert}: {descriptions.get(alert)}" for alert in others]
        problems += [f"{alert} does not mention {mentioning}" for alert in expected - missing if mentioning not in descriptions.get(alert, "")]
        shown = "".join(f"\n{alert}: {descriptions.get(alert, 'resolved again')}" for alert in sorted(expected))
        rule = "exactly the expected alerts fire" if expected else "no alert fires or is pending"
        self.results.must(rule, problems + self.prometheus.rule_errors(), f"after {now - self.checked:.0f} s{shown}")
        self.firing, self.checked = expected, now

    def start(self) -> None:
        cluster = self.cluster
        self.prometheus.process.start()
        cluster.publish()
        cluster.reconciler.start()
        cluster.wait("the reconciler creates the mesh", lambda: not list(cluster.folder.glob("state/*/reconciler")))
        self.disk = next(cluster.folder.glob("state/*/reconciler")).with_name(self.two.name)
        self.disk.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size=8m,mode=700,uid={USER},gid={USER}", "none", self.disk], check=True)
        cluster.restore()
        cluster.add_service("vault/spread", [cluster.pods["vault/near"], cluster.pods["vault/far"]])
        cluster.add_service("vault/cart", [cluster.add_pod("vault/cart", self.one)])
        cluster.add_service("vault/empty", [])
        streams = {"parentRefs": [{"name": "streams"}], "rules": [{"backendRefs": [{"name": "near", "port": 700}]}]}
        nobody = {"policyTypes": ["Ingress"], "ingress": []}
        cluster.policies = [
            route("spread-web", "spread"), route("cart-web", "cart"), route("new", "empty"),
            *standby_route("moves", "empty", "near"), *waiting_route("waits"),
            objects.gateway("vault/streams", [objects.listener("main", STREAM_PORT, "TCP")]),
            objects.make("gateway.networking.k8s.io/v1alpha2", "TCPRoute", "vault/streams", spec=streams),
            *https_gateway(cluster.folder, "lasting", 8443, days=90),
            network_policy("open/deny", {"podSelector": {"matchLabels": {"app": "near"}}, **nobody}),
            network_policy("open/audit", {"podSelector": {"matchLabels": {"app": "far"}}, **nobody}, audit=True),
        ]
        cluster.apply()
        cluster.wait("Prometheus is ready", lambda: not self.prometheus.ready())
        cluster.wait("Prometheus scrapes every peer", lambda: len(self.prometheus.query("meshgate_build_info")) != len(TARGETS))
        self.started = self.checked = time.time()

    def healthy(self) -> None:
        print("A healthy mesh", flush=True)
        pods = self.cluster.pods
        # The address of a Gateway depends on the order of the Gateways, so all three are tried.
        streams = [self.call_from_node(client.Target("tcp", f"127.1.{number}.1", STREAM_PORT)) for number in (1, 2, 3)]
        policies = [self.call("open/client", pods[key].at("tcp")) for key in ("open/near", "open/far")]
        calls = [*self.across_nodes(), self.request("cart-web"), *streams, *policies]
        with traffic(*calls):
            self.edit_for(2 * MINUTE)
        # Without traffic or edits, because the scaled rules would take a slow machine's seconds for minutes of outage.
        old, self.two.peer = self.two.peer, self.two.new_peer()
        self.two.peer.start()
        self.cluster.wait("the successor takes over", lambda: b"took over" not in old.log.read_bytes())
        old.signal(signal.SIGTERM)
        self.cluster.wait("the successor serves", lambda: self.request("app")()[0] != 200)
        with traffic(*calls):
            time.sleep(3 * MINUTE)
            transcript.line("did", "sent Gateway, mesh and ambient traffic, edited a route, and replaced the peer of node-2 as a rollout does")
            self.expect()
        old.kill()

    def first_requests_fail(self) -> None:
        print("A route's first requests fail", flush=True)
        for _ in range(5):
            self.request("new")()
        transcript.line("broke", "sent five requests, its first and last, to a route without pods")
        self.expect("RouteErrors vault/new")

    def standby_and_wait(self) -> None:
        print("A standby stays in use, and waits expire", flush=True)
        with traffic(self.request("moves"), self.request("waits"), self.request("waits")):
            transcript.line("broke", "sent requests to two Services without pods, one with a standby and one whose traffic waits")
            self.expect("StandbyInUse vault/moves", "WaitFailing", "RouteErrors vault/waits")

    def objects_and_backend(self) -> None:
        print("A backend, a certificate, an object and a disk", flush=True)
        cluster, before = self.cluster, self.cluster.policies
        cart, ballast = cluster.pods["vault/cart"], self.disk / "ballast"
        cart.server.close()
        ballast.write_bytes(bytes(shutil.disk_usage(self.disk).free))
        # The peer's last page has room for a few small edits.
        cluster.wait("node-2 runs out of space", lambda: cluster.apply() or not self.two.metric("meshgate_config_persist_failed"))
        cluster.policies = [*before, *https_gateway(cluster.folder, "expiring", 8444, days=3), route("invalid", "near", host="not a host")]
        cluster.apply()
        transcript.line("broke", "stopped the server of vault/cart, added a certificate with 3 days left and an invalid route, "
                        "and filled the disk of node-2")
        in_mesh = self.call("vault/client", cluster.services["vault/cart"].at("http"))
        with traffic(self.request("cart-web"), self.request("spread-web"), in_mesh):
            routes = ("RouteErrors vault/cart-web", "RouteErrors vault/cart")
            self.expect(*routes, "CertificateExpiring vault/expiring", "ConfigErrors MG0012", "PersistFailing node-2")
        cart.server = server.Server(cart.key, cart.netns)
        ballast.unlink()
        cluster.policies = before
        cluster.apply()

    @contextlib.contextmanager
    def dropping(self, which: str) -> Iterator[None]:
        """Node 2 drops the UDP packets from node 1's peer that match `which`."""
        rule = f"ip saddr 127.1.0.1 meta l4proto udp {which} drop"
        self.two.netns.nft(f"table inet fault {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}")
        yield
        self.two.netns.nft("delete table inet fault")

    def packet_loss(self) -> None:
        print("Packets are lost", flush=True)
        with self.dropping("numgen inc mod 5 == 0"), traffic(*[self.request("app")] * 6):
            transcript.line("broke", "dropped every fifth UDP packet from node-1 to node-2")
            self.expect("TunnelLoss", mentioning="node-1 to node-2")

    def blocked_udp(self) -> None:
        print("UDP is blocked", flush=True)
        with self.dropping(""), traffic(self.request("spread-web")):
            transcript.line("broke", "dropped all UDP packets from node-1 to node-2")
            self.expect("TunnelOnTCP", mentioning="node-1 to node-2")

    def dead_peer(self) -> None:
        print("A peer dies", flush=True)
        with traffic(self.request("spread-web")):
            self.two.peer.kill()
            transcript.line("broke", "killed the peer of node-2")
            self.expect("PeerDown node-2")

    def lost_leader(self) -> None:
        print("The leader dies too", flush=True)
        self.cluster.reconciler.kill()
        transcript.line("broke", "killed the only reconciler")
        self.expect("PeerDown node-2", "PeerDown reconciler", "NoLeader")

    def recovery(self) -> None:
        print("Both return", flush=True)
        self.cluster.reconciler.start()
        self.two.peer.start()
        transcript.line("did", "started the reconciler and the peer of node-2")
        self.expect()

    def check_dashboard(self, dashboard: Any) -> None:
        """Runs the queries over the whole test, as Grafana does with "All" selected."""
        print(f"The dashboard {dashboard['title']}", flush=True)
        values = {"__rate_interval": f"{2 * MINUTE}s"}

        def expand(query: str) -> str:
            return re.sub(r"\$([a-z_]+)", lambda found: values[found[1]], query)

        empty = []
        for variable in (one for one in dashboard["templating"]["list"] if one["type"] == "query"):
            selector, label = variable["query"].removeprefix("label_values(").removesuffix(")").rsplit(", ", 1)
            options = self.prometheus.api(f"label/{label}/values", {"match[]": expand(selector)})
            values[variable["name"]] = variable.get("allValue", "|".join(options))
            empty += [] if options else [variable["name"]]
        self.results.must("every variable has values", empty)

        def has_data(target: Any) -> bool:
            found = self.prometheus.history(expand(target["expr"]), self.started)
            found = [one for one in found if any(math.isfinite(float(value)) for _, value in one["values"])]
            labels = re.findall(r"{{(\w+)}}", target["legendFormat"])
            return any(all(label in one["metric"] for label in labels) for one in found)

        targets = [(panel["title"], target) for panel in dashboard["panels"] for target in panel.get("targets", [])]
        empty = [f"{title}: {target['expr']}" for title, target in targets if not has_data(target) and KUBERNETES_METRIC not in target["expr"]]
        self.results.must("every query returns numbers, with the labels of its legend", "\n".join(empty), f"{len(targets)} queries")

    def check_labels(self) -> None:
        """The ServiceMonitor's labels must not show in a panel, or count a peer twice."""
        def series(dashboard: str, title: str) -> list[Any]:
            panels = json.loads((DASHBOARDS / f"meshgate-{dashboard}.json").read_text())["panels"]
            query = next(panel for panel in panels if panel["title"] == title)["targets"][0]["expr"]
            return self.prometheus.history(re.sub(r"\$[a-z]+", ".*", query.replace("$__rate_interval", f"{2 * MINUTE}s")), self.started)

        services = sorted(one["metric"]["service"] for one in series("mesh", "Requests by Service"))
        self.results.must("panels name the Service that was called", [one for one in services if not one.startswith("vault/")], services)
        enrolled = sum(map(self.cluster.enrolled, self.cluster.pods.values()))
        counted = max(float(value) for _, value in series("mesh", "Captured pods")[0]["values"])
        self.results.must("a node with two pods counts once", counted != enrolled and f"{counted:g} of {enrolled} pods")

    def check_cni_alert(self) -> None:
        print("Helpers without the CNI plugin", flush=True)
        firing = self.prometheus.history(f'ALERTS{{alertstate="firing",alertname="{NO_CNI_PLUGIN}"}}', self.started)
        nodes = {one["metric"]["node"] for one in firing}
        self.results.must(f"{NO_CNI_PLUGIN} has fired for exactly their nodes", sorted(nodes ^ {self.one.name, self.two.name}))

    def run(self) -> None:
        self.start()
        self.healthy()
        self.first_requests_fail()
        self.standby_and_wait()
        self.objects_and_backend()
        self.packet_loss()
        self.blocked_udp()
        self.dead_peer()
        self.lost_leader()
        self.recovery()
        self.check_cni_alert()
        for file in sorted(DASHBOARDS.glob("*.json")):
            self.check_dashboard(json.loads(file.read_text()))
        self.check_labels()


def run(folder: Path, results: Results) -> None:
    check_files(results)
    scenario = Scenario(folder, results)
    try:
        scenario.run()
    except Broken as broken:
        print_logs(scenario.cluster)
        results.must("the test runs to its end", broken)


def main(test: Callable[[Path, Results], None]) -> int:
    """Runs a test in private namespaces."""
    parser = argparse.ArgumentParser(prog=".ci/monitoring")
    parser.add_argument("binary", type=Path)
    parser.add_argument("--keep", action="store_true", help="keep the logs and Prometheus's data")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.inside:
        return namespaces.rerun_isolated(options.keep)
    namespaces.prepare_isolated(options.inside, options.binary)
    results = Results()
    test(options.inside, results)
    print(f"{results.passed} passed, {results.failed} failed")
    return int(results.failed > 0)


if __name__ == "__main__":
    sys.exit(main(run))
