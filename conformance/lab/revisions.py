"""Moves a Helm release of meshgate between a released version and the current one."""

import contextlib
import pathlib
import tempfile
from collections.abc import Iterator

from app import CONFORMANCE, load_image
from mesh import SYSTEM, Lab, until
from testkit.releases import COMMITS

EPOCH = f"/api/v1/namespaces/{SYSTEM}/configmaps/meshgate-epoch"
# Seconds for which the released reconcilers get to run for election. Several times the duration of a lease.
ELECTION = 30


@contextlib.contextmanager
def released_chart(lab: Lab, version: str, programs: pathlib.Path) -> Iterator[pathlib.Path]:
    """Loads a release's image on every node, and yields its chart from the git history."""
    load_image(lab, programs, "--tag", f"meshgate.dev/meshgate:{version}", "--out", lab.images / f"meshgate-{version}.tar")
    with tempfile.TemporaryDirectory(prefix="meshgate-") as folder:
        lab.run("git", "-C", CONFORMANCE.parent, "archive", f"--output={folder}/chart.tar", f"{COMMITS[version]}:manifests", "chart")
        lab.run("tar", "-C", folder, "-xf", f"{folder}/chart.tar")
        yield pathlib.Path(folder, "chart")


def helm(lab: Lab, *words: object) -> None:
    lab.run("helm", "--namespace", SYSTEM, *words, "--wait", "--timeout=10m")


def epoch(lab: Lab) -> str:
    return lab.api("GET", EPOCH)["data"]["epoch"]


def image_tags(lab: Lab, name: str = "meshgate") -> set[str]:
    """Those of the pods whose names start with `name`."""
    pods = lab.api("GET", f"/api/v1/namespaces/{SYSTEM}/pods")["items"]
    return {pod["spec"]["containers"][0]["image"].rpartition(":")[2] for pod in pods if pod["metadata"]["name"].startswith(name)}


def reconciler_logs(lab: Lab) -> str:
    return lab.kubectl("-n", SYSTEM, "logs", "--selector=app.kubernetes.io/name=meshgate-reconciler", "--tail=-1", "--ignore-errors")


def wait_for_version(lab: Lab, tag: str) -> None:
    until(f"only the version {tag} runs", lambda: image_tags(lab) == {tag}, 120, 1)
    lab.settled()
