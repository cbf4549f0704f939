"""The command line."""

import argparse
import contextlib
import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from inpod.main import require_program, require_tools
from pools import ROOT, choices, failures, messages, streams, views
from pools.lab import Checks, Lab
from testkit import Failure, namespaces
from testkit.process import output, raise_open_files

PARTS: dict[str, Callable[[Lab], Checks]] = {
    "choice": choices.choice,
    "pools": choices.pools,
    "messages": messages.messages,
    "admission": messages.admission,
    "failures": failures.failures,
    "silence": failures.silence,
    "streams": streams.streams,
    "crowd": streams.crowd,
    "metrics": views.picker_metrics,
    "meshctl": views.meshctl,
    "delay": streams.delay,
}
DESCRIPTION = "Tests InferencePools with two peers in private namespaces. Needs root, Go and OpenSSL.\n\n" + "\n".join(
    f"{name:11}{part.__doc__}" for name, part in PARTS.items())
MOCK = "mock-inference"
BUILD_SECONDS = 1500


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=DESCRIPTION, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bin", type=Path, required=True, metavar="FILE", help="the meshgate program, with meshctl beside it")
    parser.add_argument("--short", action="store_true", help="fewer repetitions and no wait for the default timeout, for CI")
    parser.add_argument("--keep", action="store_true", help="keep the logs")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    parser.add_argument("parts", nargs="*", metavar="PART", help="the parts to run (default: all)")
    options = parser.parse_intermixed_args()
    if unknown := [part for part in options.parts if part not in PARTS]:
        parser.error(f"there is no part {unknown[0]}; there are: {', '.join(PARTS)}")
    require_tools(parser, "openssl")
    require_program(parser, "--bin", options.bin)
    if not options.bin.with_name("meshctl").is_file():
        parser.error(f"there is no meshctl beside {options.bin}")
    return options


def main() -> int:
    options = arguments()
    try:
        if options.inside:
            return run_isolated(options)
        # Go cannot download modules from the private network.
        output([ROOT / "conformance/cluster", "build", MOCK], BUILD_SECONDS)
    except Failure as failure:
        print(f"FAIL  {failure}\n0 passed, 1 failed")
        return 1
    return namespaces.rerun_isolated(options.keep)


def run_isolated(options: argparse.Namespace) -> int:
    namespaces.prepare_for_peers(options.inside, options.bin)
    raise_open_files()
    cache = Path(os.environ.get("MESHGATE_LAB_CACHE") or Path.home() / ".cache/meshgate/conformance")
    results: list[bool] = []
    with contextlib.ExitStack() as stack:
        lab = Lab(options.inside, cache / "bin" / MOCK, options.short, stack)
        for part in options.parts or PARTS:
            print(part, flush=True)
            results += [passes(name, check) for name, check in PARTS[part](lab)]
        print("all calls", flush=True)
        results += [passes(name, check) for name, check in lab.audit()]
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return 0 if all(results) else 1


def passes(name: str, check: Callable[[], object]) -> bool:
    started = time.monotonic()
    try:
        check()
    except (Failure, OSError, subprocess.TimeoutExpired) as failure:
        print(f"FAIL  {name}: {failure}", flush=True)
        return False
    seconds = time.monotonic() - started
    print(f"ok    {name}" + (f", in {seconds:.0f} s" if seconds >= 1 else ""), flush=True)
    return True
