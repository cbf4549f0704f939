"""Lists and runs the suites that take too long for .ci/run.

    .ci/suites                      list them, with their needs and durations
    .ci/suites protocols chaos      run a suite and a group
    .ci/suites all --release DIR    test a release

It builds the programs that are not given, and gives each suite that needs one a new test cluster. It names missing
packages, and does not install them. Exit status: 0 only if every chosen suite ran to its end and passed.
"""

import argparse
import math
import os
import signal
import tempfile
import time
from pathlib import Path

from long_suites import CACHE, ROOT, coverage, needs
from long_suites.catalog import GROUPS, SUITES
from long_suites.programs import NAMES, Programs
from long_suites.runner import BUILD_MINUTES, Runner, summarize
from long_suites.suite import Suite
from testkit import Failure, modules, process
from testkit.releases import COMMITS


def selection(name: str) -> list[Suite]:
    choices = {"all": SUITES, **GROUPS, **{suite.name: [suite] for suite in SUITES}}
    if name not in choices:
        raise argparse.ArgumentTypeError(f"no suite or group is called {name}; .ci/suites lists them")
    return choices[name]


def programs_folder(text: str) -> Path:
    if not all(os.access(Path(text, name), os.X_OK) for name in NAMES):
        raise argparse.ArgumentTypeError(f"{text} must hold the programs meshgate and meshctl")
    return Path(text).resolve()


def release_folder(text: str) -> Path:
    if not Path(text, "SHA256SUMS").is_file():
        raise argparse.ArgumentTypeError(f"{text} is not a folder that .ci/release wrote")
    return Path(text).resolve()


def earlier_release(text: str) -> tuple[str, Path]:
    version, _, name = text.partition("=")
    if version not in COMMITS or not name:
        raise argparse.ArgumentTypeError(f"{text} must be VERSION=DIR, with one of {', '.join(COMMITS)}")
    folder = programs_folder(name)
    try:
        reported = process.output([folder / "meshgate", "--version"])
    except (Failure, OSError) as failure:
        raise argparse.ArgumentTypeError(str(failure)) from None
    # The programs of 0.2.0 report 0.1.0.
    if ("0.1.0" if version == "0.2.0" else version) not in reported.split():
        raise argparse.ArgumentTypeError(f"{name} must hold {version}, but has {reported.strip()}")
    return version, folder


def positive(text: str) -> float:
    if not 0 < float(text) < math.inf:
        raise argparse.ArgumentTypeError(f"{text} must be a positive number")
    return float(text)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog=".ci/suites", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", type=selection, metavar="NAME", help="a suite, a group, or all")
    parser.add_argument("--skip", type=selection, action="extend", default=[], metavar="NAME", help="leave out a suite or group; repeatable")
    tested = parser.add_mutually_exclusive_group()
    tested.add_argument("--bin", type=programs_folder, metavar="DIR", help="holds meshgate and meshctl (default: a release build, made now)")
    tested.add_argument("--release", type=release_folder, metavar="DIR", help="what .ci/release wrote from this checkout")
    parser.add_argument("--released", type=earlier_release, action="append", default=[], metavar="VERSION=DIR",
                        help="the programs of an earlier release (default: built once from the git history); repeatable")
    parser.add_argument("--slack", type=positive, default=1, metavar="N", help="multiplies time limits, in the scripts that have this option")
    parser.add_argument("--timeout", type=positive, metavar="MINUTES",
                        help=f"for each command of a suite (default: three times the suite's duration times the slack, plus {BUILD_MINUTES})")
    parser.add_argument("--dry-run", action="store_true", help="print the commands and what this machine lacks, and run nothing")
    parser.add_argument("--check", action="store_true", help="fail if a script is run by neither .ci/run nor a suite")
    options = parser.parse_intermixed_args()
    options.suites = [suite for suite in SUITES if any(suite in named for named in options.names) and suite not in options.skip]
    wants_run = any((options.names, options.skip, options.bin, options.release, options.released, options.dry_run))
    if wants_run and options.check:
        parser.error("--check takes no other arguments")
    if wants_run and not options.suites:
        parser.error("no suite is chosen: name suites or groups, or all")
    return options


def print_catalog() -> None:
    for group, suites in GROUPS.items():
        print(f"{group} (~{sum(suite.minutes for suite in suites)} min)")
        for suite in suites:
            duration = f"{'' if suite.measured else '~'}{suite.minutes} min"
            print(f"  {suite.name:<20}{duration:>8}  {suite.summary}")
            if needed := needs.describe(suite):
                print(f"{'':<34}needs {needed}")
        print()
    print(f"All take ~{sum(suite.minutes for suite in SUITES) / 60:.0f} hours. Durations are for two cores, without builds; ~ marks an estimate.")
    print(f"A cluster needs {', '.join(needs.PACKAGES.get(need, need) for need in needs.CLUSTER)}. See --help for how to run suites.")


def print_plan(suites: list[Suite]) -> None:
    for suite in suites:
        remedies = [f"# first {remedy}" for remedy in needs.remedies(suite)]
        cleanup = ["conformance/cluster down"] if suite.cluster else []
        print(f"{suite.name}:", *remedies, *suite.setup, *suite.commands, *cleanup, sep="\n  ")


def check_coverage() -> int:
    problems = coverage.problems(ROOT, [command for suite in SUITES for command in suite.setup + suite.commands])
    print("\n".join(f"error: {problem}" for problem in problems) or "Every script is run by .ci/run or a suite.")
    return 1 if problems else 0


def run(options: argparse.Namespace) -> int:
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    target = Path(os.environ.get("CARGO_TARGET_DIR") or CACHE / "target").resolve()
    os.environ.update(CARGO_TARGET_DIR=str(target), PYTHONUNBUFFERED="1")
    modules.pass_yaml_to_children()
    # .ci/conformance has another default, whose cluster the cleanup would miss.
    os.environ.setdefault("MESHGATE_LAB", "0")
    given = {"target": target, "bin": options.bin, "release": options.release, **dict(options.released)}
    logs = CACHE / "suites" / f"{time.strftime('%Y%m%d-%H%M%S')}-{os.getpid()}"
    logs.mkdir(parents=True)
    print(f"Logs are in {logs}")
    with tempfile.TemporaryDirectory(dir=logs) as scratch:
        programs = Programs({name: folder for name, folder in given.items() if folder}, Path(scratch))
        return summarize(Runner(programs, logs, options.slack, options.timeout).run_all(options.suites))


def main() -> int:
    options = arguments()
    # .ci/chart-tools.sh installs Helm in the cache.
    os.environ["PATH"] += f":/usr/sbin:{CACHE}/chart/bin:{CACHE}/chart/helm/bin"
    if options.check:
        return check_coverage()
    if not options.suites:
        print_catalog()
    elif options.dry_run:
        print_plan(options.suites)
    else:
        return run(options)
    return 0
