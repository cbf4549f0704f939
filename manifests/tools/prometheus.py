"""A real Prometheus that evaluates the shipped alerts, with time sped up."""

import json
import re
import time
import urllib.parse
from pathlib import Path
from typing import Any

import yaml
from inpod import client
from inpod.cluster import Broken
from inpod.netns import Netns
from inpod.node import Process
from sources import ALERTS
from testkit.peers import METRICS_PORT, own_address

# A minute of the rules lasts this many seconds.
MINUTE = 3
API = client.Target("http", "127.0.0.1", 9090)
API_ATTEMPTS = 3
# What tells one alert from another of the same name.
SUBJECTS = ("node", "route", "code", "name")
# The helpers of chaos/inpod run without the CNI plugin, so this alert fires throughout. It has a check of its own.
NO_CNI_PLUGIN = "MeshgateNewPodsUnprotected"
# The peers of chaos/inpod. Node 1 and the reconciler have the labels of Kubernetes service discovery, and node 1 has two
# pods, as during a rollout. Node 2 is a plain static target.
TARGETS = [
    {"targets": [f"{own_address(number)}:{METRICS_PORT}"], "labels": {"namespace": "meshgate-system", "service": "meshgate-metrics", "pod": pod}}
    for number, pod in ((1, "gateway-old"), (1, "gateway-new"), (3, "reconciler"))
] + [{"targets": [f"{own_address(2)}:{METRICS_PORT}"]}]


def scaled_rules() -> Any:
    """The rule file with shorter `for` clauses, ranges and offsets. Nothing else differs."""
    def scale(text: str) -> str:
        return re.sub(r"(^|\[|offset )(\d+)m\b", lambda found: f"{found[1]}{int(found[2]) * MINUTE}s", text)

    rules = yaml.safe_load(ALERTS.read_text())
    for rule in (rule for group in rules["groups"] for rule in group["rules"]):
        rule.update({key: scale(rule[key]) for key in ("expr", "for") if key in rule})
    return rules


def alert_name(labels: dict[str, str]) -> str:
    return " ".join([labels["alertname"], *(labels[key] for key in SUBJECTS if key in labels)])


class Prometheus:
    def __init__(self, folder: Path, netns: Netns) -> None:
        self.netns = netns
        (folder / "rules.yaml").write_text(yaml.safe_dump(scaled_rules()))
        (folder / "prometheus.yaml").write_text(yaml.safe_dump({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": ["rules.yaml"],
            "scrape_configs": [{"job_name": "meshgate-metrics", "static_configs": TARGETS}],
        }))
        flags = [f"--config.file={folder}/prometheus.yaml", f"--storage.tsdb.path={folder}/tsdb"]
        self.process = Process(netns, folder / "prometheus.log", ["prometheus", *flags, f"--web.listen-address={API.address}:{API.port}"])

    def ready(self) -> bool:
        return bool(client.get(self.netns, API, "/-/ready")[0] == 200)

    def api(self, path: str, parameters: dict[str, object]) -> Any:
        for _ in range(API_ATTEMPTS):
            status, body = client.get(self.netns, API, f"/api/v1/{path}?{urllib.parse.urlencode(parameters)}")
            if status == 200:
                return json.loads(body)["data"]
        raise Broken(f"Prometheus responded with status {status} to {parameters}: {body}")

    def query(self, expression: str) -> list[Any]:
        return list(self.api("query", {"query": expression})["result"])

    def history(self, expression: str, since: float) -> list[Any]:
        return list(self.api("query_range", {"query": expression, "start": since, "end": time.time(), "step": 1})["result"])

    def active(self) -> set[str]:
        """The alerts that are pending or firing."""
        return {alert_name(one["metric"]) for one in self.query(f'ALERTS{{alertname!="{NO_CNI_PLUGIN}"}}')}

    def fired(self, since: float) -> set[str]:
        firing = f'ALERTS{{alertstate="firing",alertname!="{NO_CNI_PLUGIN}"}}'
        return {alert_name(one["metric"]) for one in self.history(firing, since)}

    def descriptions(self) -> dict[str, str]:
        return {alert_name(one["labels"]): one["annotations"]["description"] for one in self.api("alerts", {})["alerts"]}

    def rule_errors(self) -> list[str]:
        return [f"{rule['name']}: {rule['lastError']}" for group in self.api("rules", {})["groups"] for rule in group["rules"] if rule.get("lastError")]
