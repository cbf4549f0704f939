"""Generates the chart's values schema and reference page, and the copies of the CRDs, alerts, dashboards and Cargo's version.

`.ci/chart --update` runs it.
"""

import json
import pathlib
import re
import textwrap
import tomllib

import values_reference
import values_schema
from dashboards import DASHBOARDS
from sources import ALERTS, CHART, MANIFESTS, VALUES_REFERENCE

VERSION = tomllib.loads((MANIFESTS.parent / "Cargo.toml").read_text())["workspace"]["package"]["version"]
# Files, and what precedes the version in them.
VERSIONED = {
    "base/*.yaml": r"app\.kubernetes\.io/version: ",
    "components/*/*.yaml": r"app\.kubernetes\.io/version: ",
    "kustomization.yaml": "newTag: ",
    "chart/Chart.yaml": "^version: |^appVersion: ",
    "chart/values.yaml": "^  tag: ",
    "../Dockerfile": r"image\.version=",
}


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
    """The files that repeat the version, with Cargo's in them."""
    files = {}
    for pattern, prefix in VERSIONED.items():
        for file in MANIFESTS.glob(pattern):
            text, count = re.subn(rf"({prefix})[^\s,}}]+", rf"\g<1>{VERSION}", file.read_text(), flags=re.MULTILINE)
            if count:
                files[file] = text
    return files


def generated() -> dict[pathlib.Path, str]:
    """The generated files and their contents."""
    header = "# Copied from manifests/base by `.ci/chart --update`. Do not edit.\n"
    versioned = versioned_files()
    return {
        **versioned,
        VALUES_REFERENCE: values_reference.page(versioned[CHART / "values.yaml"]),
        CHART / "files/crd-parameters.yaml": header + (MANIFESTS / "base/crds.yaml").read_text(),
        CHART / "files/crd-authorization.yaml": header + (MANIFESTS / "base/crd-authorization.yaml").read_text(),
        CHART / "files/crd-egress-policy.yaml": header + (MANIFESTS / "base/crd-egress-policy.yaml").read_text(),
        CHART / "files/crd-route-policy.yaml": header + (MANIFESTS / "base/crd-route-policy.yaml").read_text(),
        CHART / "files/rollback-guard.yaml": header + (MANIFESTS / "base/rollback-guard.yaml").read_text(),
        CHART / "values.schema.json": json.dumps(values_schema.values(), indent=1) + "\n",
        CHART / "files/address-forms.json": json.dumps(values_schema.address_forms(), indent=1) + "\n",
        **monitoring_files(),
    }


if __name__ == "__main__":
    for file, contents in generated().items():
        file.write_text(contents)
