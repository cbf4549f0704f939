"""Measures the leader and replication in a cluster of thousands of nodes, on one machine.

    conformance/cluster build
    cargo build --release -p meshgate-node -p meshctl -p meshgate-bench
    bench/large-cluster --bin target/release

Needs root, two cores, Helm, iproute2, nftables and openssl. bench/README.md explains the scenarios and the figures.
Exit status: 0 if every edit went live and the mesh converged after every scenario.
"""

import argparse
import functools
import math
import os
import shutil
import sys
from pathlib import Path

from api_server import add_options, api_server
from large_cluster import machine, shapes, site
from large_cluster.cluster import PODS_PER_NODE
from large_cluster.measure import Figures, measure
from large_cluster.scenarios import SCENARIOS
from rows.system import machine as describe_machine
from testkit import Failure
from testkit.process import raise_open_files

# A rollout and a loss each take a tenth of the nodes.
MIN_NODES = 10
SPARE_DESCRIPTORS = 1000
# A relay takes at most 1,024 followers.
NODES_PER_GATEWAY = 1000


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add_options(parser)
    parser.add_argument("--followers", type=Path, metavar="FILE", help="the program of the light followers (default: DIR/followers)")
    parser.add_argument("--nodes", type=int, default=1000, help=f"each has {PODS_PER_NODE} pods and a light follower (default: %(default)s)")
    parser.add_argument("--gateways", type=int, help=f"real gateways, on further nodes. They are the relays (default: one for {NODES_PER_GATEWAY} nodes)")
    parser.add_argument("--churn", type=float, metavar="PODS", help="pods replaced a second (default: as many as if each lived an hour)")
    parser.add_argument("--seconds", type=float, default=30, help="the least duration of a scenario (default: %(default)s)")
    parser.add_argument("--only", nargs="+", choices=SCENARIOS, default=SCENARIOS, metavar="SCENARIO", help=f"of {', '.join(SCENARIOS)}")
    options = parser.parse_args()
    options.followers = options.followers or options.bin / "followers"
    for program in (options.bin / "meshgate", options.bin / "meshctl", options.followers, "helm", "ip", "nft", "openssl"):
        if not shutil.which(program):
            parser.error(f"the program {program} is missing")
    if os.geteuid():
        parser.error("this benchmark needs root")
    if options.gateways is None:
        options.gateways = math.ceil(options.nodes / NODES_PER_GATEWAY)
    if options.churn is None:
        options.churn = options.nodes * PODS_PER_NODE / 3600
    if options.nodes < MIN_NODES or options.gateways < 1 or options.nodes + options.gateways > shapes.MAX_NODES:
        parser.error(f"--nodes must be at least {MIN_NODES}, --gateways at least 1, and their sum at most {shapes.MAX_NODES}")
    if options.churn < 0 or options.seconds < 1:
        parser.error("--churn must be at least 0, and --seconds at least 1")
    if len(machine.CORES) < 2:
        parser.error("this benchmark needs two cores")
    if (files := raise_open_files()) < options.nodes + SPARE_DESCRIPTORS:
        parser.error(f"the limit of {files} open files is too low for --nodes {options.nodes}")
    return options


def print_table(results: dict[str, Figures]) -> None:
    print(f"\n{'':40}" + "".join(f"{name:>10}" for name in results))
    for heading in next(iter(results.values()), {}):
        values = (figures[heading] for figures in results.values())
        print(f"{heading:40}" + "".join(f"{value:10,.{0 if value >= 100 or isinstance(value, int) else 1}f}" for value in values))


def main() -> int:
    options = parse_options()
    results: dict[str, Figures] = {}
    try:
        with api_server(options, "gatewayclasses", "gateways", "httproutes", "referencegrants") as server:
            print(f"{options.nodes:,} nodes and {options.nodes * PODS_PER_NODE:,} pods, on {describe_machine()}", flush=True)
            with site.start(server, options.followers, options.nodes, options.gateways) as running:
                for name, scenario in SCENARIOS.items():
                    if name in options.only:
                        print(f"Running {name}.", flush=True)
                        run = functools.partial(scenario, running, options.seconds)
                        results[name] = measure(running, run, 0 if name == "quiet" else options.churn)
    except Failure as failure:
        print(f"error: {failure}", file=sys.stderr)
        return 1
    finally:
        if results:
            print_table(results)
    return 0
