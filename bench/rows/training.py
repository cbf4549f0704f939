"""Sends a gateway's typical traffic through an instrumented meshgate, for bench/pgo. It needs no privilege."""

import argparse
import os
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from rows import client, load, manifests, tokens
from rows.options import parse
from rows.proxies import Contender, Entry, Lab
from rows.scenarios import SCENARIOS
from rows.table import MTU, ROWS
from rows.workload import IMAGE, KIB, PAGE, Workload
from testkit import Failure, namespaces
from testkit.process import raise_open_files

TRAINED_ROWS = ("local-128", "local-web", "local-filters", "local-ingress", "local-ingress-h2", "local-h2", "local-1m", "local-tcp",
                "h1-10k", "tls", "hs", "cross-128", "cross-web", "cross-post", "cross-latency", "cross-1m", "cross-tcp")
BROWSER = Workload(body=PAGE, is_browser=True)
BROWSER_H2 = replace(BROWSER, listener="HTTPS", http2=True, connections=2)
UPLOAD = Workload(body=KIB, upload=IMAGE, is_streamed=True, connections=8)
# Each runs on one node and across two. Streamed bodies keep the long path in the profile, whatever the short path covers.
LOCAL_AND_CROSS = {
    "web-h2": BROWSER_H2,
    "path-policies": Workload(authorization="paths"),
    "header-policies": replace(BROWSER, authorization="headers"),
    "grpc": Workload(is_grpc=True, http2=True, connections=2),
    "chunked": replace(BROWSER, is_streamed=True),
    "upload": UPLOAD,
    "chunked-upload": replace(UPLOAD, is_upload_chunked=True),
    "streamed-h2": replace(BROWSER_H2, body=IMAGE, upload=PAGE, is_streamed=True, connections=1),
}


class TrainingLab(Lab):
    """Keeps the counts of the peers that are no reconciler apart, if `gateway_counts` names a folder for them."""

    gateway_counts: Path | None = None

    def wrapper(self, entry: Entry, index: int, roles: Sequence[str] = ()) -> list[str]:
        words = super().wrapper(entry, index, roles)
        if self.gateway_counts and "reconciler" not in roles:
            words += ["env", f"LLVM_PROFILE_FILE={self.gateway_counts}/%m.profraw"]
        return words


def workloads(folder: Path) -> dict[str, Workload]:
    """Everything to train on, by name. The folder gets the key of the JWT."""
    found = {name: (ROWS | SCENARIOS)[name].workload for name in TRAINED_ROWS}
    found["cross-ingress-h2"] = replace(found["local-ingress-h2"], cross=True)
    found["local-jwt"] = replace(BROWSER, token=tokens.issue(folder))
    for name, workload in LOCAL_AND_CROSS.items():
        found |= {f"local-{name}": workload, f"cross-{name}": replace(workload, cross=True)}
    return found


def check_policies(meshgate: Contender) -> None:
    """Fails unless each of the workload's policies refuses a request, which shows that it applies."""
    workload = meshgate.workload
    refusals = {workload.path: 401} if workload.token else {}
    if workload.authorization:
        refusals |= {manifests.DENIED_AT_GATEWAY: 403, manifests.DENIED_AT_POD: 403}
    for path, expected in refusals.items():
        if (status := client.status(meshgate.address, path, {})) != expected:
            raise Failure(f"a policy does not apply: {path} got status {status} instead of {expected}")


def train(lab: Lab, workload: Workload) -> int:
    """Runs one workload, and returns the number of requests. A peer writes its counts only if it exits by itself."""
    with lab.contenders(["meshgate"], workload) as [meshgate]:
        check_policies(meshgate)
        turn = load.saturate(meshgate.address, workload, lab.options.seconds, lab.folder)
        for peer in meshgate.processes:
            peer.terminate()
    return turn.requests


def main() -> None:
    own_flags = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    own_flags.add_argument("--gateway-counts", type=Path)
    own, sys.argv[1:] = own_flags.parse_known_args()
    # A builder may have any cores, or only one.
    cores = os.sched_getaffinity(0)
    sys.argv += [f"--proxy-core={min(cores)}", f"--load-core={max(cores)}"]
    options = parse([], [], [])
    raise_open_files()
    try:
        namespaces.enter_private_network(MTU)
    except Failure:
        print("training on the machine's loopback, because no network namespace can be created", flush=True)
    with tempfile.TemporaryDirectory(prefix="meshgate-training-") as folder:
        lab = TrainingLab(options, Path(folder), is_private=False)
        lab.gateway_counts = own.gateway_counts
        with lab.running_backend():
            for name, workload in workloads(lab.folder).items():
                print(f"training: {name}", end=", ", flush=True)
                print(f"{train(lab, workload):,} requests", flush=True)


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(f"bench/pgo: {failure}")
