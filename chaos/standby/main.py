"""The command line."""

import argparse
import time
from pathlib import Path

from inpod.main import require_program, require_tools
from inpod.real_clients import programs
from standby import reference, two_clusters
from testkit import Failure, modules, namespaces

PARTS = ("two-clusters", "nginx")
DESCRIPTION = """Tests standby backends in private namespaces. Needs root, Go, nginx, nftables, OpenSSL, curl and PyYAML.

two-clusters  sets up two meshes with the commands of docs/guides/failover.md, and breaks them under load
nginx         compares which requests move with nginx's `backup` servers, on generated sequences of failures
"""


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=DESCRIPTION, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bin", type=Path, required=True, metavar="FILE", help="the meshgate program, with meshctl beside it")
    parser.add_argument("--short", action="store_true", help="fewer requests and sequences")
    parser.add_argument("--only", choices=PARTS, help="run one part")
    parser.add_argument("--seed", type=int, default=0, help="the seed of the first sequence (default: 0)")
    parser.add_argument("--sequences", type=int, metavar="COUNT", help="how many sequences to run (default: 400, or 40 with --short)")
    parser.add_argument("--keep", action="store_true", help="keep the logs")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.sequences is None:
        options.sequences = 40 if options.short else 400
    if options.sequences < 1:
        parser.error("--sequences must be at least 1")
    require_tools(parser, "nginx", "openssl", "curl")
    require_program(parser, "--bin", options.bin)
    if not options.bin.with_name("meshctl").is_file():
        parser.error(f"there is no meshctl beside {options.bin}")
    options.parts = [options.only] if options.only else PARTS
    return options


def main() -> int:
    options = arguments()
    if options.inside:
        return run_isolated(options)
    try:
        if "two-clusters" in options.parts:
            programs.install([])
    except Failure as failure:
        print(f"FAIL  {failure}\n0 passed, 1 failed")
        return 1
    return namespaces.rerun_isolated(options.keep)


def run_isolated(options: argparse.Namespace) -> int:
    namespaces.prepare_for_peers(options.inside, options.bin)
    modules.pass_yaml_to_children()
    failed = 0
    for part in options.parts:
        print(part, flush=True)
        started = time.monotonic()
        try:
            if part == "nginx":
                reference.run(options.inside, range(options.seed, options.seed + options.sequences))
            else:
                two_clusters.run(options.inside, options.short)
        except Failure as failure:
            failed += 1
            print(f"FAIL  {part}: {failure}", flush=True)
        else:
            print(f"ok    {part}, in {time.monotonic() - started:.0f} s", flush=True)
    print(f"{len(options.parts) - failed} passed, {failed} failed")
    return 1 if failed else 0
