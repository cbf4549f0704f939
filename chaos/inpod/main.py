"""The command line."""

import argparse
import importlib
import os
import shlex
import shutil
import time
import traceback
from pathlib import Path

import transcript
from inpod import cluster as layout
from inpod import server
from inpod.check import CHECKS, Run, Skipped
from inpod.cluster import Broken, Cluster
from mesh.main import duration
from testkit import namespaces
from testkit.process import raise_open_files

PROGRAMS = {**dict.fromkeys(("unshare", "nsenter", "setpriv", "prlimit"), "util-linux"), "ip": "iproute2", "nft": "nftables"}
# The modules of `checks`, in the order in which they run.
TOPICS = ("enrollment", "starting", "applications", "handshakes", "interfaces", "datagrams", "last_datagrams", "policies",
          "cluster_policies", "tap", "plaintext", "suggestions", "deny", "implicit_routes", "destinations", "endings", "pooling",
          "outages", "migration", "drain_crashes", "routed_outages", "limits", "shares", "kills", "versions", "egress_rules",
          "egress_guards", "egress_restarts", "egress_suggestions", "implicit_heads", "implicit_messages", "memory", "soak")


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="chaos/ambient",
        description="Check the ambient mesh on two nodes in private namespaces, and kill its processes.",
        epilog="Needs root, iproute2, nftables and util-linux. Processes inherit MESHGATE_LOG.",
    )
    parser.add_argument("names", nargs="*", metavar="NAME", help="checks to run [default: all]")
    parser.add_argument("--bin", type=Path, metavar="FILE", help="the meshgate binary; some checks need meshctl beside it")
    parser.add_argument("--old-bin", type=Path, metavar="FILE", help="an earlier release, for the checks of upgrades and mixed versions")
    parser.add_argument("--list", action="store_true", help="list the checks and exit")
    parser.add_argument("--short", action="store_true", help="run only the checks that CI runs")
    parser.add_argument("--skip", action="append", default=[], metavar="NAME", help="leave out this check; repeatable")
    parser.add_argument("--soak", type=duration, metavar="TIME", help="look for leaks for this long, such as 30m, plus two pauses to measure")
    parser.add_argument("--slack", type=float, default=1, metavar="N", help="multiply time limits by N")
    parser.add_argument("--hold", type=float, metavar="SECONDS", help="set up, run only the named checks, and wait")
    parser.add_argument("--keep", action="store_true", help="keep the logs")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.soak and "soak" not in options.names:
        options.names.append("soak")
    if unknown := [name for name in options.names + options.skip if name not in CHECKS]:
        parser.error(f"no check is called {unknown[0]}; see --list")
    if options.names and set(options.names) <= set(options.skip):
        parser.error("--skip leaves no check to run")
    if options.list:
        return options
    if options.slack <= 0 or (options.hold or 0) < 0:
        parser.error("--slack and --hold must be positive")
    require_program(parser, "--bin", options.bin)
    if options.old_bin:
        require_program(parser, "--old-bin", options.old_bin)
    require_tools(parser)
    return options


def require_program(parser: argparse.ArgumentParser, flag: str, program: Path | None) -> None:
    if not (program and program.is_file() and os.access(program, os.X_OK)):
        parser.error(f"{flag} must name a meshgate binary")


def require_tools(parser: argparse.ArgumentParser, *more: str) -> None:
    """`more` are programs that have the names of their packages."""
    if os.geteuid() != 0:
        parser.error("only root can create the namespaces")
    for program, package in (PROGRAMS | {name: name for name in more}).items():
        if not shutil.which(program):
            parser.error(f"{program} is missing: install {package}")


def main() -> int:
    for topic in TOPICS:
        importlib.import_module(f"inpod.checks.{topic}")
    options = arguments()
    if options.list:
        for name, check in CHECKS.items():
            print(f"{name:<{max(map(len, CHECKS))}}  {check.summary}{'' if check.short else ' Not in --short.'}")
        return 0
    return inside(options) if options.inside else namespaces.rerun_isolated(options.keep)


def inside(options: argparse.Namespace) -> int:
    outer_pid = os.readlink("/proc/self")
    namespaces.prepare_isolated(options.inside, options.bin)
    raise_open_files()
    cluster = Cluster(options.inside, options.slack)
    cluster.soak_seconds = options.soak
    if (meshctl := options.bin.with_name("meshctl")).is_file():
        cluster.meshctl = meshctl.resolve()
    if options.old_bin:
        cluster.old_program = options.inside / "old" / "meshgate"
        cluster.old_program.parent.mkdir()
        namespaces.bind_mount(options.old_bin, cluster.old_program)
    everything = [name for name, check in CHECKS.items() if check.short or not options.short]
    chosen = [name for name in options.names or everything if name not in options.skip]
    status = run_all(cluster, chosen) if options.names or options.hold is None else 0
    if options.hold is not None:
        hold(cluster, outer_pid, options.hold)
    return status


def run_all(cluster: Cluster, names: list[str]) -> int:
    passed, skipped, failures = 0, 0, []
    print(transcript.LEGEND)
    for name in names:
        print(f"\n{name}: {CHECKS[name].summary}", flush=True)
        started, run = time.monotonic(), Run(cluster)
        try:
            cluster.restore()
            cluster.wait_for_tunnels()
        except Broken as broken:
            print_logs(cluster)
            failures.append(f"FAILED {name} and all later checks, because the mesh does not work: {broken}")
            break
        try:
            cluster.wire.forget()
            CHECKS[name].function(run)
        except Skipped as reason:
            print(f"  skipped: {reason}")
            skipped += 1
            continue
        except Broken as broken:
            run.must("the check runs to its end", False, broken)
        except Exception:  # One broken check must not hide the others.
            run.must("the check runs to its end", False, traceback.format_exc())
        if dropped := cluster.wire.dropped():
            run.must("the capture sees every packet", False, f"{dropped} dropped")
        print(f"  {'FAILED' if run.failures else 'passed'} ({time.monotonic() - started:.1f} s)", flush=True)
        failures += [f"FAILED {name}: {failure}" for failure in run.failures[:1]]
        passed += not run.failures
    print("", *failures, sep="\n")
    print(f"{passed} passed, {len(failures)} failed" + (f", {skipped} skipped" if skipped else ""), flush=True)
    return 1 if failures else 0


def print_logs(cluster: Cluster) -> None:
    for process in cluster.processes():
        print(process.log_tail())


def hold(cluster: Cluster, outer_pid: str, seconds: float) -> None:
    try:
        cluster.restore()
    except Broken as broken:
        print_logs(cluster)
        print(f"The mesh does not work: {broken}")
    places = {node.name: (node.netns, node.addresses) for node in cluster.nodes}
    places |= {pod.key: (pod.netns, pod.addresses) for pod in (*cluster.pods.values(), cluster.internet)}
    cases = "".join(f"{name}) net={shlex.quote(str(place.path))};;\n" for name, (place, _) in places.items())
    script = cluster.folder / "enter"
    script.write_text(
        f'#!/bin/sh\ncase "$1" in\n{cases}*) echo "no node or pod is called $1" >&2; exit 2;;\nesac\nshift\n'
        f'exec nsenter --target {outer_pid} --mount --pid nsenter --net="$net" "$@"\n'
    )
    script.chmod(0o755)
    print(layout.__doc__, server.__doc__, sep="\n")
    for name, (_, addresses) in places.items():
        service = cluster.services.get(name)
        behind = f"Service {service.at('tcp', 4).address} {service.at('tcp', 6).address}" if service else ""
        print(f"{name:<15}{addresses[0]:<14}{addresses[1]:<17}{behind}")
    print(f"""
Ports      HTTP {server.HTTP} (Service 80), TCP {server.TCP} (700), UDP {server.UDP} (530), probe {server.PROBE}, \
exempt {server.EXEMPT_TCP} and {server.EXEMPT_UDP}/udp
Enter      {script} NAME COMMAND...
Logs       {cluster.folder}/*.log
Objects    {cluster.folder}/source/objects.json; edit it, or add files
Peer N     in node-N: admin API 127.N.0.1:15000, metrics 127.N.0.1:15020, Gateway 127.N.1.1:8000 (host app.test)""")
    for process in cluster.processes():
        print(f"{process.log.stem:<11}pid {process.proc.name} after entering: {shlex.join(process.command)}")
    print(f"Waiting for {seconds:g} s. To end sooner: kill -KILL {outer_pid}", flush=True)
    time.sleep(seconds)
