"""Renders the chart and the kustomization for the tests."""

import json
import os
import pathlib
import re
import subprocess
import tempfile
from typing import Any

import yaml
from sources import CHART, MANIFESTS

Objects = dict[str, Any]

KUSTOMIZE = os.environ.get("KUSTOMIZE", "kubectl kustomize").split()
GATEWAY_API = "gateway.networking.k8s.io/v1/GatewayClass"
GATEWAY, RECONCILER = "DaemonSet/meshgate-gateway", "Deployment/meshgate-reconciler"
HELPER = "DaemonSet/meshgate-helper"
HOOK = "Job/meshgate-remove-services"


def helm(
    *arguments: str, values: Any = None, apis: tuple[str, ...] = (GATEWAY_API,), folder: pathlib.Path = CHART
) -> subprocess.CompletedProcess[str]:
    command = ["helm", "template", "meshgate", str(folder), "--namespace=meshgate-system", "--kube-version=1.30.0", "--values=-"]
    command += [f"--api-versions={api}" for api in apis]
    return subprocess.run([*command, *arguments], input=json.dumps(values or {}), capture_output=True, text=True, timeout=120)


def parse(result: subprocess.CompletedProcess[str]) -> Objects:
    """The rendered objects by kind and name."""
    if result.returncode:
        raise AssertionError(result.stderr)
    documents = filter(None, yaml.load_all(result.stdout, getattr(yaml, "CSafeLoader", yaml.SafeLoader)))
    return {f"{one['kind']}/{one['metadata']['name']}": one for one in documents}


def warnings(result: subprocess.CompletedProcess[str]) -> list[str]:
    """What the chart says about values that it accepts, but that do not do what they say."""
    if result.returncode:
        raise AssertionError(result.stderr)
    return re.findall(r"(?m)^# Warning: (.*)", result.stdout)


def chart(*arguments: str, **options: Any) -> Objects:
    return parse(helm(*arguments, **options))


def kustomize(*components: str, merge: tuple[str, str] | None = None) -> Objects:
    """Renders a user's overlay. `merge` names a ConfigMap and a file that the overlay replaces in it."""
    with tempfile.TemporaryDirectory() as folder:
        base = os.path.relpath(MANIFESTS, os.path.realpath(folder))
        overlay: dict[str, Any] = {"resources": [base], "components": [f"{base}/components/{one}" for one in components]}
        if merge:
            pathlib.Path(folder, merge[1]).write_text("debugHeaders: true\n")
            overlay["configMapGenerator"] = [
                {"name": merge[0], "namespace": "meshgate-system", "behavior": "merge", "files": [merge[1]]}
            ]
        pathlib.Path(folder, "kustomization.yaml").write_text(json.dumps(overlay))
        return parse(subprocess.run([*KUSTOMIZE, folder], capture_output=True, text=True, timeout=120))


def pod(objects: Objects, workload: str = GATEWAY) -> Any:
    return objects[workload]["spec"]["template"]["spec"]


def config(objects: Objects, file: str, workload: str) -> Any:
    """The configuration file that a workload reads. Of several sources, the last wins."""
    volume = next(one for one in pod(objects, workload)["volumes"] if one["name"] == "config")
    sources = volume["projected"]["sources"] if "projected" in volume else [volume]
    files = {name: text for one in sources for name, text in objects[f"ConfigMap/{one['configMap']['name']}"]["data"].items()}
    return yaml.safe_load(files[file])


def containers(objects: Objects) -> list[Any]:
    """The containers and init containers of all workloads."""
    pods = [pod(objects, key) for key in (GATEWAY, RECONCILER, HELPER, HOOK) if key in objects]
    return [container for one in pods for container in one["containers"] + one.get("initContainers", [])]


def merged(first: dict[str, Any], second: dict[str, Any]) -> dict[str, Any]:
    """Merges values as Helm does."""
    both = {key: merged(first[key], value) for key, value in second.items() if isinstance(first.get(key), dict)}
    return first | second | both
