"""Selects the mutants, tries them in several processes, and prints the result."""

import argparse
import functools
import multiprocessing
import re
import sys
import tempfile
import zlib
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from diff_mutations import configuration, credentials, fields, mutants
from diff_mutations.client import Observation
from diff_mutations.trial import Effect, Lab, Result
from testkit import Failure

# Without --all, one in this many mutants is tried. Its name decides, so the sample is the same in every run.
SAMPLE = 10
# A new peer mostly waits.
WORKERS = 6

lab: Lab


def start_worker(programs: Path, keys: Path, values: dict[str, str]) -> None:
    global lab
    lab = Lab(programs, keys, values)


def original(one: configuration.Configuration) -> list[Observation]:
    return lab.original(one)


def check(mutant: mutants.Mutant, before: list[Observation]) -> Result:
    return lab.check(mutant, before)


def run(programs: Path, selected: list[mutants.Mutant]) -> list[Result]:
    used = {mutant.configuration.name: mutant.configuration for mutant in selected}
    results = []
    with tempfile.TemporaryDirectory() as keys:
        start = functools.partial(start_worker, programs, Path(keys), credentials.generate(Path(keys)))
        with ProcessPoolExecutor(WORKERS, multiprocessing.get_context("fork"), start) as pool:
            originals = dict(zip(used, pool.map(original, used.values()), strict=True))
            tried = pool.map(check, selected, [originals[mutant.configuration.name] for mutant in selected])
            for mutant, result in zip(selected, tried, strict=True):
                if result.misses:
                    print(f"FAIL {mutant}\n  diff does not report: {result.misses[0]}", flush=True)
                results.append(result)
    return results


def main() -> int:
    parser = argparse.ArgumentParser(prog=".ci/live-diff")
    parser.add_argument("programs", type=Path, help="the folder with meshgate and meshctl")
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--all", action="store_true", help="try every mutant, and require that each field changes a response")
    choice.add_argument("--only", metavar="REGEX", type=re.compile, help="try the mutants whose names match")
    arguments = parser.parse_args()

    selected = [mutant for one in configuration.read_all() for mutant in mutants.of(one)]
    problems = [f"no configuration has {name}" for name in fields.missing({mutant.field for mutant in selected}, fields.UNUSED)]
    if arguments.only:
        selected = [mutant for mutant in selected if arguments.only.search(str(mutant))]
    elif not arguments.all:
        selected = [mutant for mutant in selected if zlib.crc32(str(mutant).encode()) % SAMPLE == 0]
    if not selected:
        parser.error("no mutant is selected")
    results = run(arguments.programs, selected)
    if arguments.all:
        shown = {mutant.field for mutant, result in zip(selected, results, strict=True) if result.effect is Effect.SHOWN}
        problems += [f"no request shows {name}" for name in fields.missing(shown, fields.UNUSED | fields.NOT_SHOWN)]
    for problem in problems:
        print(f"FAIL {problem}: add one in .ci/diff_mutations/configurations, or a reason in fields.py")
    effects = Counter(result.effect for result in results)
    print(f"Of {len(results)} mutants,", ", ".join(f"{effects[effect]} {effect.value}" for effect in Effect))
    failed = sum(bool(result.misses) for result in results)
    print(f"{len(results) - failed} passed, {failed + len(problems)} failed")
    return 1 if failed or problems else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Failure as failure:
        sys.exit(f"error: {failure}")
