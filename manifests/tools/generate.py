"""Generates the chart's values schema, the copies of the CRDs, alerts and dashboards, and the kustomization's version labels.

`.ci/chart --update` runs it.
"""

import json
import pathlib
import re
import textwrap

import values_schema
import yaml
from dashboards import DASHBOARDS
from sources import ALERTS, CHART, MANIFESTS

VERSION = yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"]


def monitoring_files() -> dict[pathlib.Path, str]:
    header = "# Copied from manifests/monitoring/alerts.yaml by `.ci/chart --update`. Do not edit.\n"
    groups = "groups:" + ALERTS.read_text().partition("\ngroups:")[2]
    rule = f"""apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: meshgate
  namespace: meshgate-system
  labels:
    app.kubernetes.io/part-of: meshgate
    app.kubernetes.io/version: {VERSION}
spec:
"""
    files = {
        CHART / "files/alerts.yaml": header + groups,
        MANIFESTS / "components/alerts/prometheus-rule.yaml": header + rule + textwrap.indent(groups, "  "),
    }
    for folder in (CHART / "files/dashboards", MANIFESTS / "components/dashboards"):
        files |= {folder / f"meshgate-{name}.json": json.dumps(one, indent=1) + "\n" for name, one in DASHBOARDS.items()}
    return files


def versioned_files() -> dict[pathlib.Path, str]:
    """The kustomization's files that have the version label, with the chart's version in it."""
    label = re.compile(r"(app\.kubernetes\.io/version:) [^\s,}]+")
    texts = {file: file.read_text() for pattern in ("base/*.yaml", "components/*/*.yaml") for file in MANIFESTS.glob(pattern)}
    return {file: label.sub(rf"\1 {VERSION}", text) for file, text in texts.items() if label.search(text)}


def generated() -> dict[pathlib.Path, str]:
    """The generated files and their contents."""
    header = "# Copied from manifests/base by `.ci/chart --update`. Do not edit.\n"
    return {
        **versioned_files(),
        CHART / "files/crd-parameters.yaml": header + (MANIFESTS / "base/crds.yaml").read_text(),
        CHART / "files/crd-authorization.yaml": header + (MANIFESTS / "base/crd-authorization.yaml").read_text(),
        CHART / "files/crd-route-policy.yaml": header + (MANIFESTS / "base/crd-route-policy.yaml").read_text(),
        CHART / "files/rollback-guard.yaml": header + (MANIFESTS / "base/rollback-guard.yaml").read_text(),
        CHART / "values.schema.json": json.dumps(values_schema.values(), indent=1) + "\n",
        CHART / "files/address-forms.json": json.dumps(values_schema.address_forms(), indent=1) + "\n",
        **monitoring_files(),
    }


if __name__ == "__main__":
    for file, contents in generated().items():
        file.write_text(contents)
