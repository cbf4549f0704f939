"""Runs commands for a bounded time, each with a log file."""

import itertools
import shlex
import subprocess
from collections.abc import Sequence
from pathlib import Path

from long_suites import ROOT
from testkit import Failure
from testkit.process import ProcessGroup

# For a build, or a step of the setup that may include one.
SETUP_SECONDS = 3 * 3600


class Commands:
    """The commands of one suite. Their logs are numbered files in its folder."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.numbers = itertools.count(1)

    def run(self, words: Sequence[object], seconds: float = SETUP_SECONDS, cwd: Path = ROOT) -> Path:
        """Returns the log's path. Raises Failure unless the command succeeds in time."""
        self.folder.mkdir(parents=True, exist_ok=True)
        log = self.folder / f"{next(self.numbers)}.log"
        print(f"  {log.name}: {shlex.join(map(str, words))}", flush=True)
        with ProcessGroup(words, log, cwd) as process:
            try:
                if (status := process.wait(seconds)) == 0:
                    return log
                problem = f"exited with status {status}"
            except subprocess.TimeoutExpired:
                problem = f"timed out after {seconds:g} s"
        print(f"  {process.log_tail()}".replace("\n", "\n    "), flush=True)
        raise Failure(f"{words[0]} {problem}; see {log}")
