"""Set-up for scripts that bring their own cluster and installation of meshgate."""

import argparse
import contextlib
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator, Mapping

from app import CONFORMANCE
from mesh import Lab, Report, settings


def programs_folder(text: str) -> pathlib.Path:
    """The type of the option --bin."""
    folder = pathlib.Path(text).resolve()
    if not all((folder / name).is_file() for name in ("meshgate", "meshctl")):
        raise argparse.ArgumentTypeError(f"{text} must hold meshgate and meshctl")
    return folder


def cluster_command(*words: str) -> None:
    """Shows its progress, which can take minutes."""
    if subprocess.run([CONFORMANCE / "cluster", *words], stdout=subprocess.DEVNULL, check=False).returncode:
        sys.exit(f"conformance/cluster {' '.join(words)} failed, see above")


@contextlib.contextmanager
def cluster(neighbour: str, *options: str) -> Iterator[Lab]:
    """Builds a neighbour, and starts a cluster with these options of `cluster up`, which is removed at the end.

    A cluster that is up already is used instead, and loses only meshgate.
    """
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    cluster_command("build", neighbour)
    was_up = pathlib.Path(settings()["state"], "settings").exists()
    with contextlib.ExitStack() as stack:
        if not was_up:
            stack.callback(cluster_command, "down")
        cluster_command("up", *([] if was_up else ["--nodes", "2"]), *options)
        lab = Lab()
        if len(lab.nodes) < 2:
            sys.exit("the cluster needs two nodes: run conformance/cluster down first")
        if was_up:
            stack.callback(lab.run, CONFORMANCE / "uninstall")
        yield lab


def install(lab: Lab, programs: pathlib.Path | None, *components: str) -> None:
    """Installs the manifests with these components. Without `programs`, it makes a release build."""
    with tempfile.TemporaryDirectory(prefix="meshgate-") as folder:
        manifests = os.path.relpath(CONFORMANCE.parent / "manifests", folder)
        paths = ", ".join(f"{manifests}/components/{name}" for name in components)
        pathlib.Path(folder, "kustomization.yaml").write_text(f"resources: [{manifests}]\ncomponents: [{paths}]\n")
        lab.run(CONFORMANCE / "install", "--kustomization", folder, *(["--bin", programs] if programs else []))
    lab.settled()


@contextlib.contextmanager
def cert_manager_crds(lab: Lab) -> Iterator[None]:
    crds = lab.bin.parent / "crds/cert-manager.yaml"
    lab.kubectl("apply", "--server-side", "-f", crds)
    try:
        lab.kubectl("wait", "--for=condition=Established", "-f", crds, "--timeout=60s")
        yield
    finally:
        lab.kubectl("delete", "-f", crds, "--timeout=120s")


def host_address(lab: Lab) -> str:
    """This machine's address in the nodes' network."""
    return lab.control.removesuffix(".1") + ".254"


def run_scenarios(report: Report, scenarios: Mapping[str, Callable[[], None]]) -> None:
    """If one gives up, that is a failure, and the others still run."""
    failed = []
    for name, scenario in scenarios.items():
        print(f"{name}:", flush=True)
        begun, failures = time.monotonic(), report.failures
        try:
            scenario()
        except SystemExit as reason:
            report.holds("the scenario runs to its end", False, reason.code)
        except (OSError, RuntimeError):
            report.holds("the scenario runs to its end", False, traceback.format_exc())
        print(f"      took {time.monotonic() - begun:.0f} s", flush=True)
        if report.failures > failures:
            failed.append(name)
    print(f"{len(scenarios) - len(failed)} passed, {len(failed)} failed", *failed, sep="\n  ", flush=True)
