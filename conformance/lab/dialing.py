"""Lookups and connections that a pod makes with `web dial`."""

import dataclasses
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable

from pods import Pod

ROUNDS_A_SECOND = 8


@dataclasses.dataclass(frozen=True)
class Attempt:
    """A connection for `web dial`."""

    kind: str
    url: str
    # The outcome under the policy.
    expected: str = "connected"
    has_lookup: bool = True


@dataclasses.dataclass(frozen=True)
class Result:
    attempt: Attempt
    outcome: str
    address: str
    error: str
    lookup_seconds: float
    connect_seconds: float

    def __str__(self) -> str:
        return f"{self.attempt.url} at {self.address or 'no address'}: {self.outcome} after {self.connect_seconds:.1f} s {self.error}".strip()


def parse(output: str, attempts: Iterable[Attempt]) -> list[Result]:
    by_url = {attempt.url: attempt for attempt in attempts}
    lines = [json.loads(line) for line in output.splitlines() if line.startswith("{")]
    return [Result(by_url[line.pop("attempt")], **line) for line in lines]


def dial(client: Pod, plan: Iterable[list[Attempt]]) -> list[Result]:
    """Makes the attempts of each round in a pod. An attempt without a result ends the program."""
    lab = client.namespace.lab
    command = [str(lab.bin / "kubectl"), "-n", client.namespace.name, "exec", "-i", client.name, "--", "/web", "dial"]
    sent: list[Attempt] = []
    with tempfile.TemporaryFile("w+") as output:
        with subprocess.Popen(command, env=lab.environment, stdin=subprocess.PIPE, stdout=output, text=True) as process:
            assert process.stdin
            for attempts in plan:
                print(*(attempt.url for attempt in attempts), sep="\n", file=process.stdin, flush=True)
                sent += attempts
                time.sleep(1 / ROUNDS_A_SECOND)
        output.seek(0)
        results = parse(output.read(), sent)
    if len(results) != len(sent):
        sys.exit(f"{len(sent)} attempts have {len(results)} results")
    return results


def listed(lines: list[str]) -> str:
    return "".join(f"\n        {line}" for line in lines[:5])
