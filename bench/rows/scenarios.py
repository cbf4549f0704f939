"""The rows of `--scenario`: CPU time on one node, against every other proxy. Their targets decide the exit code."""

from collections.abc import Sequence
from dataclasses import replace

from rows import traffic
from rows.options import PEERS
from rows.proxies import Entry
from rows.table import PER_REQUEST, Comparison, Row
from rows.traffic import Traffic
from rows.workload import MEDIUM, Workload

BUILDS = ("meshgate", "baseline")
PROGRAMS = (*BUILDS, *PEERS)
TLS = Workload(listener="HTTPS")
TWO_THREADS = Workload(threads=2, both_cores=True)


def scenario(title: str, entries: list[Entry], compared: list[Comparison], note: str = "") -> Row:
    """Also compares each entry of meshgate with the baseline's entry of the same workload."""
    baselines = {entry.workload: entry.name for entry in entries if entry.program == "baseline"}
    paired = [Comparison(entry.name, baselines[entry.workload]) for entry in entries if entry.program == "meshgate"]
    return Row(title, PER_REQUEST, Traffic(traffic.utilization, entries=entries), entries[0].workload,
               compared=compared + paired, note=note)


def against(title: str, workload: Workload, peer: str, threshold: float | None = None, note: str = "") -> Row:
    """Compares every program with one of them."""
    compared = [Comparison(name, peer, threshold if name == "meshgate" else None) for name in PROGRAMS if name != peer]
    return scenario(title, [Entry(name, name, workload) for name in PROGRAMS], compared, note)


def between(title: str, programs: Sequence[str], workloads: dict[str, Workload], note: str = "") -> Row:
    """Compares each program under the second workload with itself under the first."""
    first, second = workloads
    entries = [Entry(f"{name} {label}", name, workload) for name in programs for label, workload in workloads.items()]
    return scenario(title, entries, [Comparison(f"{name} {second}", f"{name} {first}") for name in programs], note)


def accept() -> Row:
    """meshgate always accepts on one socket, so HAProxy shows what a socket for each thread would change."""
    entries = []
    compared = []
    reconnecting = replace(TWO_THREADS, keep_alive=False, connections=16)
    for label, workload in {"connection per request": reconnecting, "keep-alive": TWO_THREADS}.items():
        sharded = Entry(f"socket per thread, {label}", "haproxy", replace(workload, socket_per_thread=True))
        shared = Entry(f"one acceptor, {label}", "haproxy", workload)
        entries += [*(Entry(f"{name}, {label}", name, workload) for name in BUILDS), sharded, shared]
        compared += [Comparison(shared.name, sharded.name), Comparison(f"meshgate, {label}", sharded.name)]
    return scenario("two threads with one listening socket, and with one each", entries, compared,
                    "lines that name no program are HAProxy's")


SCENARIOS = {
    "h1-128": against("HTTP/1.1, 128 B, 64 connections", Workload(), "nginx", 1.25),
    "h1-10k": against("HTTP/1.1, 10 KiB, 64 connections", Workload(body=MEDIUM), "nginx", 1.25),
    "tls": against("HTTP/1.1 over TLS, 128 B, 64 connections", TLS, "nginx", 1.1),
    "hs": against("a TLS handshake for each request, 16 at a time", replace(TLS, keep_alive=False, connections=16), "nginx",
                  note="the clients' handshakes limit the rate, so CPU time includes some idle wake-ups"),
    "h2": against("HTTP/2 over TLS, 128 B, 8 connections of 32 streams", replace(TLS, http2=True, connections=8), "haproxy", 1.4),
    "routes": between("10,000 hosts against 10", PROGRAMS, {str(hosts): Workload(hosts=hosts) for hosts in (10, 10_000)}),
    "threads": between("two threads against one", BUILDS, {"x1": Workload(), "x2": TWO_THREADS},
                       "the second thread shares its core with the load and the backend, so compare CPU time, not req/s"),
    "accept": accept(),
}
