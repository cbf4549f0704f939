"""Runs wrk and h2load for one turn, and checks their results."""

import re
from dataclasses import dataclass, field
from pathlib import Path

from rows import client
from rows.configs import CIPHER
from rows.workload import GRPC_MESSAGE, HOST, LARGE, Address, Workload
from testkit import Failure
from testkit.process import output

# h2load paces a connection with a timer of at least 10 ms.
RATE_PER_CONNECTION = 100
# h2load does not end a timed run in which it reconnects, so such a turn has a fixed number of requests.
HANDSHAKES_PER_SECOND = 1000
# Runs once at the end, so that it adds no cost to a request.
WRK_SUMMARY = """\
function done(summary, latency)
  local e = summary.errors
  print("summary", summary.requests, summary.bytes, e.connect + e.read + e.write + e.status + e.timeout,
        summary.duration, latency:percentile(50), latency:percentile(99))
end
"""
# Formats the requests for `targets`, which has a host and a path on each line, before the load begins.
WRK_RANDOM_TARGET = """\
local requests = {}
function init()
  for host, path in targets:gmatch("(%S+) (%S+)") do requests[#requests + 1] = wrk.format(nil, path, {Host = host}) end
end
function request() return requests[math.random(#requests)] end
"""
# Sends the body as one chunk. `wrk.format` would add a Content-Length.
WRK_CHUNKED = r"""
local body, chunked = wrk.body
wrk.body = nil
wrk.headers["Transfer-Encoding"] = "chunked"
function init() chunked = wrk.format() .. string.format("%x\r\n%s\r\n0\r\n\r\n", #body, body) end
function request() return chunked end
"""
# Requests per second that even a slow proxy serves. It gives the expected length of a fixed number of requests.
MIN_RATE = 100


@dataclass(frozen=True)
class Turn:
    """What a load tool reports."""

    requests: int
    seconds: float
    # In microseconds: the median from wrk, or every request's from h2load at a fixed rate.
    latencies: list[int] = field(default_factory=list)
    # In microseconds, from wrk.
    p99: int = 0
    # Bytes, from wrk.
    received: int = 0


def checked(turn: Turn, failed: int, received: int, workload: Workload, said: str) -> Turn:
    """Returns the turn if every response was a success with a whole body."""
    if failed or not turn.requests or received < turn.requests * workload.body:
        raise Failure(f"requests failed or responses were too short:\n{said}")
    return turn


def wrk_request(workload: Workload) -> str:
    """The Lua that makes wrk send a workload's requests."""
    script = "".join(f"wrk.headers[ [[{name}]] ] = [[{value}]]\n" for name, value in workload.headers.items())
    if workload.upload:
        script += f'wrk.method = "POST"\nwrk.body = string.rep("x", {workload.upload})\n'
    if workload.is_upload_chunked:
        script += WRK_CHUNKED
    if not workload.keep_alive:
        script += 'wrk.headers["Connection"] = "close"\n'
    if workload.hosts:
        targets = "\n".join(f"{target.host} {target.path}" for target in workload.targets())
        script += f"local targets = [[{targets}]]\n{WRK_RANDOM_TARGET}"
    return script


def wrk(address: Address, workload: Workload, seconds: int, folder: Path, setup: str = "") -> Turn:
    """Sends HTTP/1.1 requests as fast as they are served. `setup` is Lua that changes the request."""
    script = folder / "summary.lua"
    script.write_text(wrk_request(workload) + setup + WRK_SUMMARY)
    said = output(["wrk", "-t1", f"-c{workload.connections}", f"-d{seconds}s", "--timeout=10s", "-s", script,
                   "-H", f"Host: {HOST}", f"http://{address[0]}:{address[1]}{workload.path}"], seconds + 30)
    requests, received, failed, duration, median, p99 = (int(float(word)) for word in said.partition("summary\t")[2].split())
    return checked(Turn(requests, duration / 1e6, [median], p99, received), failed, received, workload, said)


def run_h2load(address: Address, workload: Workload, seconds: int, flags: list[str]) -> str:
    """Runs h2load against the first route, and returns its output."""
    command = ["h2load", "-t1", f"--connect-to={address[0]}:{address[1]}", "-m32" if workload.http2 else "--h1", *flags]
    scheme = "http"
    if workload.listener == "HTTPS":
        scheme = "https"
        command += ["--groups=X25519", f"--tls13-ciphers={CIPHER}"]
    if not workload.keep_alive:
        command += ["-H", "Connection: close"]
    for name, value in workload.headers.items():
        command += ["-H", f"{name}: {value}"]
    target = workload.targets()[0]
    said = output([*command, f"{scheme}://{target.host}{target.path}"], seconds * 10 + 30)
    if workload.http2 and "Application protocol: h2" not in said:
        raise Failure(f"h2load did not negotiate HTTP/2:\n{said}")
    return said


def h2load(address: Address, workload: Workload, seconds: int, flags: list[str]) -> Turn:
    """Runs h2load and reads its summary."""
    said = run_h2load(address, workload, seconds, flags)
    found = re.search(r"([\d.]+) req/s.* (\d+) succeeded, (\d+) failed.* (\d+) 3xx, (\d+) 4xx, (\d+) 5xx.*\((\d+)\) data",
                      said, re.DOTALL)
    if not found:
        raise Failure(f"unexpected output from h2load:\n{said}")
    requests, *failed, received = map(int, found.groups()[1:])
    return checked(Turn(requests, requests / (float(found[1]) or 1)), sum(failed), received, workload, said)


def saturate(address: Address, workload: Workload, seconds: int, folder: Path) -> Turn:
    """Sends requests as fast as they are served."""
    # wrk resumes TLS sessions, and cannot choose the cipher.
    if workload.listener == "HTTPS" or workload.http2:
        length = f"-D{seconds}" if workload.keep_alive else f"-n{seconds * HANDSHAKES_PER_SECOND}"
        flags = [f"-c{workload.connections}", length]
        if body := GRPC_MESSAGE if workload.is_grpc else b"x" * workload.upload:
            (folder / "request").write_bytes(body)
            flags.append(f"--data={folder / 'request'}")
        return h2load(address, workload, seconds, flags)
    return wrk(address, workload, seconds, folder)


def warm_up(address: Address, workload: Workload) -> None:
    """Fills the pools with a few requests on each connection, all of which end."""
    if workload.hosts:
        client.request_every_rule(address, workload)
    requests = max(200, 10 * workload.connections) if workload.body < LARGE else 4 * workload.connections
    # Not checked: h2load takes a status line without a reason, as HAProxy writes after an HTTP/2 hop, for a failure.
    run_h2load(address, workload, requests // MIN_RATE, [f"-c{workload.connections}", f"-n{requests}"])


def exactly(address: Address, workload: Workload, requests: int) -> None:
    """Sends so many requests to a proxy under valgrind."""
    if workload.cross:
        # A worker that is always busy delays the heartbeats, and the other peer then stops using the tunnel.
        client.send_waves(address, workload, requests)
    else:
        h2load(address, workload, requests // MIN_RATE, [f"-c{min(workload.connections, requests)}", f"-n{requests}"])


def paced(address: Address, workload: Workload, seconds: int, rate: int, folder: Path) -> Turn:
    """Sends requests at a fixed rate. The connections start 1 ms apart, so that they do not send in bursts."""
    log = folder / "latencies.tsv"
    log.unlink(missing_ok=True)
    turn = h2load(address, workload, seconds, [
        f"-c{rate // RATE_PER_CONNECTION}", f"--rps={RATE_PER_CONNECTION}", f"-n{rate * seconds}", "-r1",
        "--rate-period=1ms", f"--log-file={log}"])
    return Turn(turn.requests, turn.seconds, [int(line.split()[2]) for line in log.read_text().splitlines()])
