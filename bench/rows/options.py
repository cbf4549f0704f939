"""The command line, and the programs that it selects."""

import argparse
import os
import re
import shutil
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from testkit import Failure
from testkit.process import output

PEERS = ("nginx", "haproxy", "traefik")
NODE_NUMBERS = range(4, 255)
QUICK_SCENARIOS = ["h1-128", "tls"]


@dataclass(frozen=True)
class Options:
    """The settings of a run."""

    # The names of rows and scenarios.
    rows: list[str]
    rounds: int
    turns: int
    seconds: int
    rate: int
    connections: int
    # The programs by contender: meshgate, then baseline, nginx, haproxy and traefik if they take part.
    programs: dict[str, Path]
    # A line for each program that takes part, and for each that was asked for but does not.
    versions: list[str]
    absent: list[str]
    backend: Path
    number: int
    count: bool
    requests: int
    proxy_core: int
    load_core: int
    small_buffers: bool
    perf: bool
    keep: bool
    json: Path | None
    limit: int


def positive(text: str) -> int:
    """Parses a whole number above zero."""
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def names(text: str) -> list[str]:
    """Parses a list with commas."""
    return text.split(",")


def version(program: Path) -> tuple[int, ...]:
    """The version of nginx, HAProxy or Traefik."""
    found = re.search(r"\d+(\.\d+)+", output([program, "version" if "traefik" in program.name else "-v"]))
    return tuple(map(int, found[0].split("."))) if found else ()


def newest(name: str) -> Path | None:
    """The highest version of a program in PATH and the sbin folders."""
    found = (shutil.which(name, path=folder) for folder in [*os.get_exec_path(), "/usr/sbin", "/usr/local/sbin"])
    return max({Path(path).resolve() for path in found if path}, key=version, default=None)


def describe(name: str, program: Path) -> str:
    """A contender with its version. That of meshgate names its commit and profile."""
    if name in PEERS:
        return f"{name} {'.'.join(map(str, version(program)))}"
    return f"{name} {output([program, '--version']).strip().partition(' ')[2]} ({program})"


def own_version() -> str:
    """The version of the workspace."""
    manifest = (Path(__file__).resolve().parents[2] / "Cargo.toml").read_text()
    return re.findall(r'^version = "(.+)"', manifest, re.MULTILINE)[0]


def parser(rows: Sequence[str], scenarios: Sequence[str]) -> argparse.ArgumentParser:
    """Declares the flags."""
    flags = argparse.ArgumentParser(prog="bench/run", allow_abbrev=False, description=(
        "Compares meshgate end to end with nginx, HAProxy, Traefik or another meshgate binary. See bench/README.md."))
    add = flags.add_argument
    add("-V", "--version", action="version", version=f"%(prog)s {own_version()}")
    add("--row", type=names, action="extend", default=[], metavar="NAMES",
        help=f"all, or some of these with commas between: {', '.join(rows)}")
    add("--scenario", type=names, action="extend", default=[], metavar="NAMES",
        help=f"some of {', '.join(scenarios)} (default without --row: all; with --quick: {', '.join(QUICK_SCENARIOS)})")
    add("--rounds", type=positive, help="rounds of each (default: 5; with --row or --quick: 3; with --count: 1)")
    add("--quick", action="store_true", help="give each proxy one turn per round instead of two")
    add("--count", action="store_true", help="count instructions with callgrind instead of measuring time")
    add("--requests", type=positive, default=3200, help="requests that --count sends (default: 3200)")
    add("--seconds", type=positive, default=1, help="length of a turn (default: 1)")
    add("--rate", type=positive, default=1000, help="requests per second in the p99 rows, in hundreds (default: 1000)")
    add("--connections", type=positive, default=100_000, help="connections that idle-many tries (default: 100000)")
    add("--bin", type=Path, metavar="DIR", help="folder that holds meshgate and meshctl; nothing is built")
    add("--meshgate", type=Path, metavar="FILE", help="the meshgate binary; nothing is built")
    add("--baseline", type=Path, metavar="FILE", help="a second meshgate binary to measure in the same rounds")
    add("--peers", type=names, action="extend", metavar="NAMES",
        help="proxies to compare with, or meshgate for none (default: nginx,haproxy,traefik; with --baseline: none)")
    add("--nginx", type=Path, metavar="FILE", help="default: the newest in PATH")
    add("--haproxy", type=Path, metavar="FILE", help="default: the newest in PATH")
    add("--traefik", type=Path, metavar="FILE", help="default: the newest in PATH")
    add("--small-buffers", action="store_true", help="in the link rows, cap UDP socket buffers at 208 KiB, as most nodes do")
    add("--perf", action="store_true", help="profile meshgate during its turns and print the top symbols")
    add("--keep", action="store_true", help="keep the configurations, logs and profiles")
    add("--json", type=Path, metavar="FILE", help="write all samples to this file after every round")
    add("--proxy-core", type=int, default=0, metavar="CORE", help="core for the proxies (default: 0)")
    add("--load-core", type=int, default=1, metavar="CORE", help="core for the load and the backend (default: 1)")
    add("--number", type=int, default=240, metavar="N", help="the proxies use the addresses from 127.N.0.0 up (default: 240)")
    add("--limit", type=positive, default=3600, metavar="SECONDS", help="give up after this time (default: 3600)")
    return flags


def check_flags(flags: argparse.ArgumentParser, given: argparse.Namespace) -> None:
    """Exits if a value is out of range, and fails if a tool is missing."""
    if given.number not in NODE_NUMBERS:
        flags.error(f"--number must be from {NODE_NUMBERS[0]} to {NODE_NUMBERS[-1]}")
    if given.count and given.perf:
        flags.error("--count and --perf exclude each other")
    for core in {given.proxy_core, given.load_core} - os.sched_getaffinity(0):
        flags.error(f"core {core} is not available: set --proxy-core and --load-core")
    if given.rate % 100:
        flags.error("--rate must be a multiple of 100")
    if not given.meshgate and not given.bin:
        flags.error("--bin or --meshgate is required")
    for tool in ["wrk", "h2load", "openssl", "setpriv", "taskset", "unshare", *["perf"] * given.perf, *["valgrind", "vgdb"] * given.count]:
        if not shutil.which(tool):
            raise Failure(f"{tool} is not installed: see bench/README.md")


def parse(rows: Sequence[str], scenarios: Sequence[str], countable: Sequence[str]) -> Options:
    """Reads the command line, and checks that every program is there."""
    flags = parser(rows, scenarios)
    given = flags.parse_args()

    def check_names(flag: str, chosen: Sequence[str], known: Sequence[str]) -> None:
        for name in set(chosen) - set(known):
            flags.error(f"{flag}: {name!r} is not one of {', '.join(known)}")

    def possible(known: Sequence[str]) -> list[str]:
        return [name for name in known if name in countable or not given.count]

    named_rows = possible(rows) if given.row == ["all"] else given.row
    chosen = named_rows + given.scenario or possible(QUICK_SCENARIOS if given.quick else scenarios)
    peers = given.peers or ([] if given.baseline else PEERS)
    check_names("--row", named_rows, rows)
    check_names("--scenario", given.scenario, scenarios)
    check_names("--peers", peers, [*PEERS, "meshgate", "control"])
    if given.count:
        check_names("--count", chosen, countable)
    check_flags(flags, given)

    programs = {"meshgate": given.meshgate or given.bin / "meshgate"}
    if given.baseline:
        programs["baseline"] = given.baseline
    installed = {name: getattr(given, name) or newest(name) for name in PEERS}
    backend = installed["nginx"]
    if not backend:
        raise Failure("nginx, which is the backend, is not installed: see bench/README.md")
    absent = ["skipping control: the benchmark has no bare proxy"] if "control" in peers else []
    for name in (name for name in peers if name in PEERS):
        if name == "traefik" and given.count:
            absent.append("skipping traefik, whose work is not on one thread that --count could name")
        elif program := installed[name]:
            programs[name] = program
        else:
            absent.append(f"skipping {name}, which is not installed")
    programs = {name: path.absolute() for name, path in programs.items()}
    for path in [backend, *programs.values()]:
        if not path.is_file():
            raise Failure(f"{path} is not a file")
    rounds = given.rounds or (1 if given.count else 3 if given.row or given.quick else 5)
    return Options(
        rows=list(dict.fromkeys(chosen)), rounds=rounds, turns=1 if given.quick else 2, seconds=given.seconds, rate=given.rate,
        connections=given.connections, programs=programs, versions=[describe(name, path) for name, path in programs.items()],
        absent=absent, number=given.number, count=given.count, requests=given.requests,
        backend=backend.absolute(), proxy_core=given.proxy_core, load_core=given.load_core, perf=given.perf,
        small_buffers=given.small_buffers, keep=given.keep, json=given.json, limit=given.limit)
