"""Runs the chosen rows in a private network, and prints their results."""

import dataclasses
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from rows import client, export, instructions, report, system
from rows.options import Options, parse
from rows.profile import Profile
from rows.proxies import Lab
from rows.scenarios import SCENARIOS
from rows.table import MTU, ROWS, Row
from testkit import Failure, namespaces
from testkit.process import raise_open_files

FAILURES = (Failure, subprocess.TimeoutExpired, *client.ERRORS)


def enter_network(options: Options) -> bool:
    """Returns whether the network is private. Scenarios can do with the machine's loopback."""
    try:
        namespaces.enter_private_network(MTU)
    except Failure:
        if any(name in ROWS for name in options.rows):
            raise
        return False
    return True


def heading(options: Options, is_private: bool) -> str:
    """The machine and the programs."""
    network = f"MTU {MTU}" if is_private else "the machine's loopback"
    return "\n".join([system.machine(), ", ".join(options.versions), *options.absent,
                      f"{network}, proxies on core {options.proxy_core}, load and backend on core {options.load_core}"])


def select(options: Options, name: str) -> Row:
    """A row or scenario. With `--count` it has a budget instead of its targets, which are for time."""
    row = (ROWS | SCENARIOS)[name]
    if not options.count:
        return row
    compared = [dataclasses.replace(pair, target=None) for pair in row.compared]
    budget = instructions.BUDGETS.get(name) if options.requests == instructions.BUDGET_REQUESTS else None
    limit = budget * instructions.BUDGET_TOLERANCE if budget else None
    return dataclasses.replace(row, measure=instructions.measure, unit=instructions.UNIT, target=None, compared=compared, limit=limit)


def measure(lab: Lab, row: Row) -> Iterator[list[report.Round]]:
    """Runs and prints one row, and yields the rounds so far after each. Every second round reverses the order of the contenders."""
    begun = time.monotonic()
    opponents = ("nginx", "haproxy") if row.compared else (row.peer, *row.more_peers)
    names = [each for each in lab.options.programs if each in ("meshgate", "baseline", *opponents)]
    profile = Profile(lab.folder, lab.options.load_core)
    rounds = []
    for index in range(1 if row.once else lab.options.rounds):
        rounds.append(row.measure(lab, names[::-1] if index % 2 else names, row.workload, profile))
        yield rounds
    for line in filter(None, [*report.figures(rounds), *report.ratios(row, rounds), row.note]):
        print(f"  {line}")
    if profile.files:
        print(profile.text())
    print(f"  took {time.monotonic() - begun:.0f} s", flush=True)


def run(options: Options, folder: Path) -> bool:
    """Runs all rows, also after one has failed. Returns whether all were measured and within their limits, and every scenario met its target."""
    is_private = enter_network(options)
    described = heading(options, is_private)
    print(described)
    lab = Lab(options, folder, is_private)
    results: dict[str, list[report.Round]] = {}
    summaries = dict.fromkeys(options.rows, "FAILED")
    passed = 0

    def save() -> None:
        if options.json:
            options.json.write_text(export.document(options, described, results))

    with lab.running_backend():
        for name in options.rows:
            row = select(options, name)
            print(f"\n{name}: {row.title} ({row.unit})", flush=True)
            if is_private:
                namespaces.set_loopback_mtu(row.mtu)
            try:
                for rounds in measure(lab, row):
                    results[name] = rounds
                    save()
            except FAILURES as error:
                print(f"  FAILED: {error}", flush=True)
                results.pop(name, None)
                save()
                continue
            summaries[name] = report.summary(row, results[name])
            passed += (name in ROWS or report.meets_targets(row, results[name])) and report.is_within_limit(row, results[name])
    if len(summaries) > 1:
        print("", *(f"{name:17} {summary}" for name, summary in summaries.items()), sep="\n")
    return passed == len(options.rows)


def stop(number: int, _: object) -> None:
    """Unwinds, which ends all processes and removes the folder."""
    sys.exit("bench/run: timed out (see --limit)" if number == signal.SIGALRM else "bench/run: interrupted")


def main() -> int:
    """Returns the exit code."""
    options = parse(list(ROWS), list(SCENARIOS), instructions.ROWS)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGALRM):
        signal.signal(number, stop)
    signal.alarm(options.limit)
    raise_open_files()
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
