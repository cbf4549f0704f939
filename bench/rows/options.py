"""The command line, and the programs that it selects."""

import argparse
import os
import re
import shutil
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from rows.system import Failure, output

PEERS = ("nginx", "haproxy")


@dataclass(frozen=True)
class Options:
    """The settings of a run."""

    rows: list[str]
    rounds: int
    turns: int
    seconds: int
    rate: int
    connections: int
    # The programs by contender: meshgate, then baseline, nginx and haproxy if they take part.
    programs: dict[str, Path]
    backend: Path
    proxy_core: int
    load_core: int
    perf: bool
    keep: bool
    json: Path | None
    limit: int


def positive(text: str) -> int:
    """Parses a whole number above zero."""
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def version(program: Path) -> tuple[int, ...]:
    """The version of nginx or HAProxy."""
    found = re.search(r"\d+(\.\d+)+", output([program, "-v"]))
    return tuple(map(int, found[0].split("."))) if found else ()


def newest(name: str) -> Path | None:
    """The highest version of a program in PATH and the sbin folders."""
    found = (shutil.which(name, path=folder) for folder in [*os.get_exec_path(), "/usr/sbin", "/usr/local/sbin"])
    return max({Path(path).resolve() for path in found if path}, key=version, default=None)


def parser(rows: Sequence[str]) -> argparse.ArgumentParser:
    """Declares the flags."""
    flags = argparse.ArgumentParser(prog="bench/run", allow_abbrev=False, description=(
        "Compares meshgate end to end with nginx, HAProxy or another meshgate binary. See bench/README.md."))
    add = flags.add_argument
    add("--row", required=True, metavar="NAMES", help=f"all, or some of these with commas between: {', '.join(rows)}")
    add("--rounds", type=positive, default=3, help="rounds per row (default: 3)")
    add("--quick", action="store_true", help="give each proxy one turn per round instead of two")
    add("--seconds", type=positive, default=1, help="length of a turn (default: 1)")
    add("--rate", type=positive, default=1000, help="requests per second in the p99 rows, in hundreds (default: 1000)")
    add("--connections", type=positive, default=100_000, help="connections that idle-many tries (default: 100000)")
    add("--bin", type=Path, metavar="DIR", help="folder that holds meshgate and meshctl; nothing is built")
    add("--meshgate", type=Path, metavar="FILE", help="the meshgate binary; nothing is built")
    add("--baseline", type=Path, metavar="FILE", help="a second meshgate binary to measure in the same rounds")
    add("--peers", metavar="NAMES", help="proxies to compare with (default: nginx,haproxy; with --baseline: none)")
    add("--nginx", type=Path, metavar="FILE", help="default: the newest in PATH")
    add("--haproxy", type=Path, metavar="FILE", help="default: the newest in PATH")
    add("--perf", action="store_true", help="profile meshgate during its turns and print the top symbols")
    add("--keep", action="store_true", help="keep the configurations, logs and profiles")
    add("--json", type=Path, metavar="FILE", help="write all samples to this file after every row")
    add("--proxy-core", type=int, default=0, metavar="CORE", help="core for the proxies (default: 0)")
    add("--load-core", type=int, default=1, metavar="CORE", help="core for the load and the backend (default: 1)")
    add("--limit", type=positive, default=3600, metavar="SECONDS", help="give up after this time (default: 3600)")
    return flags


def parse(rows: Sequence[str]) -> Options:
    """Reads the command line, and checks that every program is there."""
    flags = parser(rows)
    given = flags.parse_args()
    chosen = list(rows) if given.row == "all" else given.row.split(",")
    peers = given.peers.split(",") if given.peers else [] if given.baseline else list(PEERS)
    for flag, names, known in (("--row", chosen, rows), ("--peers", peers, PEERS)):
        for name in set(names) - set(known):
            flags.error(f"{flag}: {name!r} is not one of {', '.join(known)}")
    for core in {given.proxy_core, given.load_core} - os.sched_getaffinity(0):
        flags.error(f"core {core} is not available: set --proxy-core and --load-core")
    if given.rate % 100:
        flags.error("--rate must be a multiple of 100")
    if not given.meshgate and not given.bin:
        flags.error("--bin or --meshgate is required")
    for tool in ["wrk", "h2load", "openssl", *(["perf"] if given.perf else [])]:
        if not shutil.which(tool):
            raise Failure(f"{tool} is not installed: see bench/README.md")

    programs = {"meshgate": given.meshgate or given.bin / "meshgate"}
    if given.baseline:
        programs["baseline"] = given.baseline
    installed = {name: getattr(given, name) or newest(name) for name in PEERS}
    backend = installed["nginx"]
    if not backend:
        raise Failure("nginx, which is the backend, is not installed: see bench/README.md")
    for name in peers:
        if installed[name]:
            programs[name] = installed[name]
        else:
            print(f"skipping {name}, which is not installed")
    for path in [backend, *programs.values()]:
        if not path.is_file():
            raise Failure(f"{path} is not a file")
    return Options(
        rows=chosen, rounds=given.rounds, turns=1 if given.quick else 2, seconds=given.seconds, rate=given.rate,
        connections=given.connections, programs={name: path.absolute() for name, path in programs.items()},
        backend=backend.absolute(), proxy_core=given.proxy_core, load_core=given.load_core, perf=given.perf,
        keep=given.keep, json=given.json, limit=given.limit)
