"""The files that the chart is generated from."""

import pathlib
from typing import Any

import yaml

MANIFESTS = pathlib.Path(__file__).resolve().parent.parent
CHART = MANIFESTS / "chart"
ALERTS = MANIFESTS / "monitoring/alerts.yaml"
REFERENCE = MANIFESTS.parent / "docs/reference/configuration.md"
VALUES_REFERENCE = MANIFESTS.parent / "docs/reference/chart-values.md"


def alert_rules() -> dict[str, Any]:
    """The alerts by name, without the recording rules."""
    groups = yaml.safe_load(ALERTS.read_text())["groups"]
    return {rule["alert"]: rule for group in groups for rule in group["rules"] if "alert" in rule}
