"""Sends typical traffic through an instrumented meshgate, for bench/pgo. It needs no privilege."""

import os
import signal
import sys
import tempfile
from pathlib import Path

from rows import load
from rows.options import parse
from rows.proxies import Lab
from rows.scenarios import SCENARIOS
from rows.table import ROWS
from rows.workload import Workload
from testkit import Failure
from testkit.process import raise_open_files

TRAINED = ("local-128", "local-web", "local-h2", "local-1m", "local-tcp", "h1-10k", "tls", "hs",
           "cross-128", "cross-web", "cross-post", "cross-latency", "cross-1m", "cross-tcp")


def train(lab: Lab, workload: Workload) -> None:
    """Runs one workload. A peer writes its counts only if it exits by itself."""
    with lab.contenders(["meshgate"], workload) as [meshgate]:
        load.saturate(meshgate.address, workload, lab.options.seconds, lab.folder)
        for peer in meshgate.processes:
            peer.signal(signal.SIGTERM)
        for peer in meshgate.processes:
            peer.wait()
            if peer.child and peer.child.returncode:
                raise peer.failure("did not exit cleanly, so its counts are missing")


def main() -> None:
    # A builder may have any cores, or only one.
    cores = os.sched_getaffinity(0)
    sys.argv += [f"--proxy-core={min(cores)}", f"--load-core={max(cores)}"]
    options = parse([], [], [])
    raise_open_files()
    with tempfile.TemporaryDirectory(prefix="meshgate-training-") as folder:
        lab = Lab(options, Path(folder), is_private=False)
        with lab.running_backend():
            for name in TRAINED:
                print(f"training: {name}", flush=True)
                train(lab, (ROWS | SCENARIOS)[name].workload)


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(f"bench/pgo: {failure}")
