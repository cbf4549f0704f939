"""Runs the chosen rows in a private network, and prints their results."""

import dataclasses
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from rows import client, report, system
from rows.options import PEERS, Options, parse, version
from rows.profile import Profile
from rows.proxies import Lab
from rows.system import Failure
from rows.table import ROWS

FAILURES = (Failure, subprocess.TimeoutExpired, *client.ERRORS)


def heading(options: Options) -> str:
    """The machine and the programs."""
    programs = [f"{name} {'.'.join(map(str, version(path))) if name in PEERS else path}"
                for name, path in options.programs.items()]
    return (f"{system.machine()}\n{', '.join(programs)}\n"
            f"MTU {system.MTU}, proxies on core {options.proxy_core}, load and backend on core {options.load_core}")


def measure(lab: Lab, name: str) -> list[report.Round]:
    """Runs and prints one row. Every second round reverses the order of the contenders."""
    row, begun = ROWS[name], time.monotonic()
    print(f"\n{name}: {row.title} ({row.unit})", flush=True)
    names = [each for each in lab.options.programs if each in ("meshgate", "baseline", row.peer)]
    profile = Profile(lab.folder, lab.options.load_core)
    rounds = [row.measure(lab, names[::-1] if index % 2 else names, row.workload, profile)
              for index in range(1 if row.once else lab.options.rounds)]
    for line in [*report.figures(rounds), *report.ratios(row, rounds)]:
        print(f"  {line}")
    if profile.files:
        print(profile.text())
    print(f"  took {time.monotonic() - begun:.0f} s", flush=True)
    return rounds


def run(options: Options, folder: Path) -> bool:
    """Runs all rows, also after one has failed. Returns whether all were measured."""
    described = heading(options)
    print(described)
    lab = Lab(options, folder)
    results: dict[str, list[report.Round]] = {}
    with lab.backend():
        for name in options.rows:
            try:
                results[name] = measure(lab, name)
            except FAILURES as error:
                print(f"  FAILED: {error}", flush=True)
            if options.json:
                options.json.write_text(json.dumps({"setup": described, "rows": results}, default=dataclasses.asdict))
    if len(options.rows) > 1:
        print()
        for name in options.rows:
            print(f"{name:14} {report.summary(ROWS[name], results[name]) if name in results else 'FAILED'}")
    return all(name in results for name in options.rows)


def stop(number: int, _: object) -> None:
    """Unwinds, which ends all processes and removes the folder."""
    sys.exit("bench/run: timed out (see --limit)" if number == signal.SIGALRM else "bench/run: interrupted")


def main() -> int:
    """Returns the exit code."""
    options = parse(list(ROWS))
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGALRM):
        signal.signal(number, stop)
    signal.alarm(options.limit)
    system.enter_private_network()
    system.raise_open_files()
    os.sched_setaffinity(0, {options.load_core})
    folder = Path(tempfile.mkdtemp(prefix="meshgate-rows-", dir="/dev/shm"))
    try:
        return 0 if run(options, folder) else 1
    finally:
        if options.keep:
            print(f"kept {folder}")
        else:
            shutil.rmtree(folder)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except FAILURES as failure:
        sys.exit(f"bench/run: {failure}")
