"""Runs suites between their setup and cleanup, and sums up the results."""

import contextlib
import dataclasses
import enum
import re
import shlex
import subprocess
import time
from collections import Counter
from pathlib import Path

from long_suites import ROOT, needs
from long_suites.commands import Commands
from long_suites.programs import Programs
from long_suites.suite import PLACEHOLDER, Suite
from testkit import Failure

CLUSTER = ROOT / "conformance/cluster"
CLEANUP_SECONDS = 300
# Many scripts build their own tools on their first run.
BUILD_MINUTES = 45
# The last line of a script that has left out checks, and may still exit with 0.
SKIPPED = re.compile(r"^\d+ passed, \d+ failed, (\d+) skipped", re.MULTILINE)


class Outcome(enum.Enum):
    PASSED = "ok"
    FAILED = "FAIL"
    NOT_RUN = "NOT RUN"


@dataclasses.dataclass
class Result:
    suite: Suite
    started: bool = False
    problems: list[str] = dataclasses.field(default_factory=list)
    seconds: float = 0

    @property
    def outcome(self) -> Outcome:
        if not self.started:
            return Outcome.NOT_RUN
        return Outcome.FAILED if self.problems else Outcome.PASSED

    def __str__(self) -> str:
        return f"{self.outcome.value:<8} {self.suite.name:<20} {self.seconds:5.0f} s  {'; '.join(self.problems)}".rstrip()


def cluster_exists() -> bool:
    return subprocess.run([CLUSTER, "kubeconfig"], capture_output=True, timeout=CLEANUP_SECONDS).returncode == 0


def expand(command: str, values: dict[str, str]) -> list[str]:
    return [PLACEHOLDER.sub(lambda found: values[found[1]], word) for word in shlex.split(command)]


@dataclasses.dataclass(frozen=True)
class Runner:
    programs: Programs
    logs: Path
    slack: float = 1
    timeout_minutes: float | None = None

    def run_all(self, suites: list[Suite]) -> list[Result]:
        """Goes on after a failure, and stops after an interrupt."""
        results = [Result(suite) for suite in suites]
        for result in results:
            print(f"{result.suite.name}: {result.suite.summary}", flush=True)
            begin = time.monotonic()
            try:
                self.run(result)
            except (Failure, OSError, subprocess.TimeoutExpired) as failure:
                result.problems.append(str(failure))
            except KeyboardInterrupt:
                result.problems.append("interrupted")
                break
            finally:
                result.seconds = time.monotonic() - begin
                print(f"  {result.outcome.value}", flush=True)
        return results

    def run(self, result: Result) -> None:
        suite = result.suite
        if remedies := needs.remedies(suite):
            raise Failure(f"first {', and '.join(remedies)}")
        commands = Commands(self.logs / suite.name)
        values = {"out": str(commands.folder), "slack": f"{self.slack:g}"}
        values |= {name: str(self.programs.folder(name, commands)) for name in suite.placeholders if name not in values}
        with contextlib.ExitStack() as cleanup:
            if suite.cluster:
                if cluster_exists():
                    raise Failure("a test cluster exists: run conformance/cluster down, or set MESHGATE_LAB to a free number from 0 to 9")
                cleanup.callback(commands.run, [CLUSTER, "down"], CLEANUP_SECONDS)
            for command in suite.setup:
                commands.run(expand(command, values))
            result.started = True
            for command in suite.commands:
                try:
                    self.check(suite, commands, expand(command, values))
                except Failure as failure:
                    result.problems.append(str(failure))

    def check(self, suite: Suite, commands: Commands, words: list[str]) -> None:
        minutes = self.timeout_minutes or 3 * suite.minutes * self.slack + BUILD_MINUTES
        log = commands.run(words, 60 * minutes)
        skipped = sum(map(int, SKIPPED.findall(log.read_text(errors="replace"))))
        if skipped > suite.expected_skips:
            raise Failure(f"{words[0]} skipped {skipped} of its checks; see {log}")


def summarize(results: list[Result]) -> int:
    """Prints the results, and returns the exit status."""
    counts = Counter(result.outcome for result in results)
    print("", *results, sep="\n")
    print(f"{counts[Outcome.PASSED]} passed, {counts[Outcome.FAILED]} failed, {counts[Outcome.NOT_RUN]} not run")
    return 0 if counts[Outcome.PASSED] == len(results) else 1
