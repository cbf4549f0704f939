"""Checks restrictions in worlds that combine two or three features, with real requests to a peer and `meshctl analyze`.

Nobody may get in without the right, no valid user may be locked out, and a world must have just the findings that fit it.
Run it under .ci/private-network. Needs Node.js. Each world counts as one test.
"""

import argparse
import contextlib
import json
import subprocess
import tempfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from feature_pairs import compare, findings, manifests, mocks, worlds
from feature_pairs.client import Client
from feature_pairs.compare import Coverage
from feature_pairs.findings import Finding, Situation
from feature_pairs.mocks import Mocks
from feature_pairs.model import World
from testkit import Failure
from testkit.objects import Object
from testkit.peers import ADMIN_PORT, MeshFolder, own_address
from testkit.polling import wait_until

RANDOM_TRIPLES = 200
MIN_WORLDS_PER_SITUATION = 6
MAX_DEFAULT_SEED = 20000
WORLDS_PER_PEER = 50


def default_seeds() -> list[int]:
    """All pairs, the first triples, and later triples that have a rare reason for a finding."""
    lacking = Counter(dict.fromkeys(set(Situation) - findings.OPTIONAL, MIN_WORLDS_PER_SITUATION))
    seeds = []
    for seed in range(MAX_DEFAULT_SEED):
        situations = {situation for causes in findings.expected(worlds.generate(seed)).values() for situation in causes}
        if seed < len(worlds.PAIRS) + RANDOM_TRIPLES or situations & lacking.keys():
            seeds.append(seed)
            lacking -= Counter(situations)
        elif not lacking:
            return seeds
    raise Failure(f"too few worlds have {[situation.name for situation in lacking]}")


def seed_range(text: str) -> range:
    first, _, end = text.partition("..")
    seeds = range(int(first), int(end) if end else int(first) + 1)
    if not seeds or seeds.start < 0:
        raise ValueError(text)
    return seeds


def meshctl(programs: Path, *arguments: str) -> Object:
    done = subprocess.run([str(programs / "meshctl"), *arguments, "-o", "json"], capture_output=True, text=True, timeout=120, check=False)
    if not done.stdout:
        raise Failure(f"meshctl {' '.join(arguments)} exited with code {done.returncode}: {done.stderr}")
    return json.loads(done.stdout)


def analyze(programs: Path, source: Path, batch: list[World]) -> dict[str, dict[Finding, str]]:
    """The findings with their messages, by the name of the world."""
    found: dict[str, dict[Finding, str]] = {world.name: {} for world in batch}
    for finding in meshctl(programs, "analyze", "-f", str(source))["findings"]:
        subject = finding["object"]
        owner = (subject["namespace"] or subject["name"]).partition("-")[0]
        if owner not in found:
            raise Failure(f"a finding belongs to no world: {finding}")
        found[owner][Finding(finding["code"], subject["kind"], subject["name"])] = finding["message"]
    return found


def addresses(programs: Path) -> dict[str, str]:
    """The address of each world whose listeners are all open."""
    found = {}
    with contextlib.suppress(Failure):
        for gateway in meshctl(programs, "--server", f"{own_address(1)}:{ADMIN_PORT}", "gateways").get("gateways", []):
            sockets = [listener["sockets"] for listener in gateway["listeners"]]
            if sockets and all(own and not own[0]["error"] for own in sockets):
                found[gateway["namespace"] or gateway["name"]] = sockets[0][0]["address"].partition(":")[0]
    return found


def check(programs: Path, batch: list[World], servers: Mocks, coverage: Coverage) -> Iterator[tuple[World, dict[str, str]]]:
    """Serves the worlds on a new peer. Yields each with one example of each kind of problem."""
    with tempfile.TemporaryDirectory() as folder:
        mesh = MeshFolder(Path(folder), programs / "meshgate")
        for world in batch:
            mesh.put(f"{world.name}.json", manifests.render(world, servers))
        with mesh.peer(1, threads=1) as peer:
            reported = analyze(programs, mesh.folders["source"], batch)
            wait_until("open every listener", lambda: len(addresses(programs)) == len(batch), [peer], interval=0.2)
            served = addresses(programs)
            for world in batch:
                with contextlib.closing(Client(world, served[world.name], servers)) as client:
                    problems = dict([*compare.check_findings(world, reported[world.name], coverage), *compare.check_requests(client, coverage)])
                peer.check_running()
                yield world, problems


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bin", type=Path, required=True, metavar="DIR", help="the folder with meshgate and meshctl")
    parser.add_argument("--seeds", type=seed_range, metavar="FIRST[..END]",
                        help=f"seeds below {len(worlds.PAIRS)} are the pairs [default: the pairs and some triples]")
    parser.add_argument("--manifests", action="store_true", help="print the objects of each world that fails")
    options = parser.parse_args()
    seeds = options.seeds or default_seeds()
    coverage = Coverage()
    failed = 0
    with tempfile.TemporaryDirectory() as folder, mocks.running(Path(folder)) as servers:
        for start in range(0, len(seeds), WORLDS_PER_PEER):
            batch = list(map(worlds.generate, seeds[start:start + WORLDS_PER_PEER]))
            for world, problems in check(options.bin.resolve(), batch, servers, coverage):
                failed += bool(problems)
                for kind, details in problems.items():
                    print(f"FAIL seed {world.seed} ({' + '.join(world.features)}): {kind}: {details}", flush=True)
                if problems and options.manifests:
                    print(*map(json.dumps, manifests.render(world, servers)), sep="\n")
    print("requests:", ", ".join(f"{count} {kind}" for kind, count in coverage.requests.most_common()))
    print(f"worlds that must have no finding: {coverage.quiet_worlds}")
    print(f"{len(seeds) - failed} passed, {failed} failed")
    return int(bool(failed))
