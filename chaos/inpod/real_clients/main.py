"""The command line."""

import argparse
import collections
import dataclasses
import itertools
import time
from pathlib import Path

from inpod.check import in_parallel
from inpod.cluster import Cluster
from inpod.main import print_logs, require_program, require_tools
from inpod.real_clients import programs
from inpod.real_clients.compare import Difference, differences
from inpod.real_clients.generator import CLIENTS, SCENES, generate
from inpod.real_clients.lab import DIRECT, IMPLICIT, WAYS, Lab, Way
from inpod.real_clients.script import Event, Script
from inpod.real_clients.session import Session
from testkit import Failure, namespaces, polling
from testkit.process import raise_open_files

# Each job needs 12 of a Gateway's 64 listeners.
MAX_JOBS = 5


@dataclasses.dataclass(frozen=True)
class Outcome:
    script: Script
    calls: int
    # The ways that the script went, each with one example of every kind of difference.
    differences: dict[Way, list[Difference]]

    @property
    def has_failed(self) -> bool:
        return any(self.differences.values())


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="chaos/clients",
        description="Run random scripts with real clients straight to a pod, through a Gateway on one node and across two, and on an\n"
                    "implicit route, and report each difference. Needs what chaos/ambient needs, openssl, Go, Maven, a JDK, npm and Chromium.",
        epilog="scenes:\n" + "\n".join(f"  {scene.__name__:<15}{scene.__doc__}" for scene in SCENES),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--bin", type=Path, metavar="FILE", help="the meshgate binary")
    parser.add_argument("--scripts", type=int, default=len(CLIENTS) * len(SCENES), metavar="N",
                        help="how many to generate [default: %(default)s, which gives each client each scene]")
    parser.add_argument("--seed", type=int, default=0, metavar="N", help="of the first script; the others count up [default: 0]")
    parser.add_argument("--replay", type=int, nargs="+", metavar="SEED", help="run the scripts with these seeds instead")
    parser.add_argument("--client", action="append", choices=CLIENTS, help="skip the scripts of other clients; repeatable")
    parser.add_argument("--way", action="append", choices=[way.name for way in WAYS], help="beside the direct way; repeatable [default: all]")
    parser.add_argument("--jobs", type=int, default=1, choices=range(1, MAX_JOBS + 1), metavar="N",
                        help=f"how many scripts each client runs at a time; at most {MAX_JOBS} [default: 1]")
    parser.add_argument("--timeout", type=float, default=90, metavar="SECONDS", help="without progress, for a hang; above 11 [default: 90]")
    parser.add_argument("--show", action="store_true", help="only print the scripts")
    parser.add_argument("--install", action="store_true", help="only install the clients, which a run otherwise does first")
    parser.add_argument("--keep", action="store_true", help="keep the logs")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    scripts = map(generate, options.replay or range(options.seed, options.seed + options.scripts))
    ways = [way for way in WAYS if not options.way or way.name in options.way]
    options.selected = [script for script in scripts if script.client in (options.client or CLIENTS) and any(way.takes(script) for way in ways)]
    options.clients = sorted({script.client for script in options.selected})
    options.ways = [*dict.fromkeys([DIRECT, *ways])]
    if not options.selected:
        parser.error("no script is selected")
    if options.timeout <= 0:
        parser.error("--timeout must be positive")
    if not options.show and not options.install:
        require_program(parser, "--bin", options.bin)
        require_tools(parser)
    return options


def main() -> int:
    options = arguments()
    if options.show:
        for script in options.selected:
            show(script)
        return 0
    try:
        if options.inside:
            return run_isolated(options)
        programs.install(options.clients)
        return 0 if options.install else namespaces.rerun_isolated(options.keep)
    except Failure as failure:
        return report([], failure)


def show(script: Script) -> None:
    print(script)
    for number, stage in enumerate(script.stages):
        if isinstance(stage, Event):
            print(f"{number:4}  {stage.value}")
            continue
        for call, group in itertools.groupby(stage):
            print(f"{number:4}  {len([*group])} on connection {call.connection}: {call}")


def run_isolated(options: argparse.Namespace) -> int:
    namespaces.prepare_isolated(options.inside, options.bin)
    raise_open_files()
    cluster = Cluster(options.inside, slack=6, capture=False)
    outcomes: list[Outcome] = []
    try:
        lab = Lab(cluster, options.clients, options.ways, options.jobs)
        run_scripts(lab, options, outcomes)
        lab.check_peers()
    except Failure as failure:
        print_logs(cluster)
        return report(outcomes, failure)
    return report(outcomes)


def run_scripts(lab: Lab, options: argparse.Namespace, outcomes: list[Outcome]) -> None:
    """Prints each outcome at once, and adds it to `outcomes`."""
    # The jobs of a client share one iterator.
    waiting = {client: iter([script for script in options.selected if script.client == client]) for client in options.clients}

    def run_job(client: str, job: int) -> None:
        for script in waiting[client]:
            started = time.monotonic()
            try:
                outcome = run_script(lab, script, job, options)
            except Failure as failure:
                print(f"FAIL {script}: {failure}", flush=True)
                raise
            outcomes.append(outcome)
            lines = [f"{'FAIL' if outcome.has_failed else 'ok  '} {script}, {time.monotonic() - started:.0f} s\n"]
            lines += [f"       {way.name}: {one.kind}. {one.details}\n" for way, found in outcome.differences.items() for one in found]
            print("".join(lines), end="", flush=True)

    in_parallel(lambda key: run_job(*key), itertools.product(options.clients, range(options.jobs)))


def run_script(lab: Lab, script: Script, job: int, options: argparse.Namespace) -> Outcome:
    sessions = {way: Session(script, lab.drivers[script.client, way], lab.backends[script.client, way, job], options.timeout)
                for way in options.ways if way.takes(script)}
    routed = sessions[IMPLICIT].backend.routed_requests() if IMPLICIT in sessions else 0
    transcripts = dict(zip(sessions, in_parallel(Session.run, sessions.values()), strict=True))
    for process in lab.cluster.processes():
        process.check_running()
    found = {way: [*{one.kind: one for one in differences(transcript, transcripts[DIRECT])}.values()] for way, transcript in transcripts.items()}
    if IMPLICIT in sessions and not found[IMPLICIT]:
        # An abandoned call may never have left the client.
        routed += sum(not position.call.is_abandoned for position, _ in transcripts[IMPLICIT].results)
        if not polling.poll(lambda: sessions[IMPLICIT].backend.routed_requests() >= routed, options.timeout):
            found[IMPLICIT].append(Difference("calls bypass the implicit route"))
    return Outcome(script, sum(len(transcript.results) for transcript in transcripts.values()), found)


def report(outcomes: list[Outcome], failure: Failure | None = None) -> int:
    seeds = collections.defaultdict(set)
    for outcome in outcomes:
        for way, found in outcome.differences.items():
            for difference in found:
                seeds[difference.kind, way.name].add(outcome.script.seed)
    print(f"\n{len(outcomes)} scripts made {sum(outcome.calls for outcome in outcomes)} calls.")
    for (kind, name), numbers in sorted(seeds.items()):
        print(f"FAILED {kind}: --way {name} --replay {' '.join(map(str, sorted(numbers)))}")
    if any(outcome.differences[DIRECT] for outcome in outcomes):
        print("A failure of the direct way is a fault of the test, the client or the machine.")
    if failure:
        print(f"FAILED: {failure}")
    passed = sum(not outcome.has_failed for outcome in outcomes)
    failed = len(outcomes) - passed + bool(failure)
    print(f"{passed} passed, {failed} failed", flush=True)
    return 1 if failed else 0
