"""Runs wrk and h2load for one turn, and checks their results."""

import re
from dataclasses import dataclass, field
from pathlib import Path

from rows.configs import CIPHER
from rows.system import Failure, output
from rows.workload import HOST, SMALL, Address, Workload

# h2load paces a connection with a timer of at least 10 ms.
RATE_PER_CONNECTION = 100
# Runs once at the end, so that it adds no cost to a request.
WRK_SUMMARY = """\
function done(summary, latency)
  local e = summary.errors
  print("summary", summary.requests, summary.bytes, e.connect + e.read + e.write + e.status + e.timeout,
        summary.duration, latency:percentile(50))
end
"""


@dataclass(frozen=True)
class Turn:
    """What a load tool reports."""

    requests: int
    seconds: float
    # In microseconds: the median from wrk, or every request's from h2load at a fixed rate.
    latencies: list[int] = field(default_factory=list)


def checked(turn: Turn, failed: int, received: int, workload: Workload, said: str) -> Turn:
    """Returns the turn if every response was a success with a whole body."""
    if failed or not turn.requests or received < turn.requests * workload.body:
        raise Failure(f"requests failed or responses were too short:\n{said}")
    return turn


def wrk(address: Address, workload: Workload, seconds: int, folder: Path, setup: str = "") -> Turn:
    """Sends HTTP/1.1 requests as fast as they are served. `setup` is Lua that changes the request."""
    script = folder / "summary.lua"
    script.write_text(setup + WRK_SUMMARY)
    said = output(["wrk", "-t1", f"-c{workload.connections}", f"-d{seconds}s", "--timeout=10s", "-s", script,
                   "-H", f"Host: {HOST}", f"http://{address[0]}:{address[1]}{workload.path}"], seconds + 30)
    requests, received, failed, duration, median = (int(float(word)) for word in said.partition("summary\t")[2].split())
    return checked(Turn(requests, duration / 1e6, [median]), failed, received, workload, said)


def run_h2load(address: Address, workload: Workload, seconds: int, flags: list[str]) -> str:
    """Runs h2load, with HTTP/2 if the listener has TLS and otherwise with HTTP/1.1."""
    if workload.listener == "HTTPS":
        target = ["-m32", "--groups=X25519", f"--tls13-ciphers={CIPHER}", f"https://{HOST}{workload.path}"]
    else:
        target = ["--h1", f"http://{HOST}{workload.path}"]
    return output(["h2load", "-t1", f"--connect-to={address[0]}:{address[1]}", *flags, *target], seconds * 10 + 30)


def h2load(address: Address, workload: Workload, seconds: int, flags: list[str]) -> Turn:
    """Runs h2load and reads its summary."""
    said = run_h2load(address, workload, seconds, flags)
    found = re.search(r"([\d.]+) req/s.* (\d+) succeeded, (\d+) failed.* (\d+) 3xx, (\d+) 4xx, (\d+) 5xx.*\((\d+)\) data",
                      said, re.DOTALL)
    if not found or (workload.listener == "HTTPS" and "Application protocol: h2" not in said):
        raise Failure(f"unexpected output from h2load:\n{said}")
    requests, *failed, received = map(int, found.groups()[1:])
    return checked(Turn(requests, requests / (float(found[1]) or 1)), sum(failed), received, workload, said)


def saturate(address: Address, workload: Workload, seconds: int, folder: Path) -> Turn:
    """Sends requests as fast as they are served."""
    if workload.listener == "HTTPS":
        return h2load(address, workload, seconds, [f"-c{workload.connections}", f"-D{seconds}"])
    return wrk(address, workload, seconds, folder)


def warm_up(address: Address, workload: Workload) -> None:
    """Fills the pools with a few requests on each connection, all of which end."""
    requests = max(200, 10 * workload.connections) if workload.body == SMALL else 4 * workload.connections
    # Not checked: h2load takes a status line without a reason, as HAProxy writes after an HTTP/2 hop, for a failure.
    run_h2load(address, workload, 1, [f"-c{workload.connections}", f"-n{requests}"])


def paced(address: Address, workload: Workload, seconds: int, rate: int, folder: Path) -> Turn:
    """Sends requests at a fixed rate. The connections start 1 ms apart, so that they do not send in bursts."""
    log = folder / "latencies.tsv"
    log.unlink(missing_ok=True)
    turn = h2load(address, workload, seconds, [
        f"-c{rate // RATE_PER_CONNECTION}", f"--rps={RATE_PER_CONNECTION}", f"-n{rate * seconds}", "-r1",
        "--rate-period=1ms", f"--log-file={log}"])
    return Turn(turn.requests, turn.seconds, [int(line.split()[2]) for line in log.read_text().splitlines()])
