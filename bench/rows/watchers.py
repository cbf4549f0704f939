"""Keeps `meshctl tap` or the dashboard open during a turn, and checks that it saw the traffic."""

import contextlib
import http.client
import json
import time
import urllib.parse
from collections.abc import Callable, Iterator
from typing import Any

from rows import client
from rows.proxies import Contender, Lab
from rows.workload import Workload
from testkit import Failure
from testkit.peers import ADMIN_PORT, own_address
from testkit.polling import wait_until
from testkit.process import Process, pinned

# The path of single requests that show that a tap is open. The load never asks for it.
MARKER = "/marker"
# Every grouping that a page of the dashboard asks for.
TOP = "/api/top?by=routes&by=rules&by=calls&by=links"
TIMEOUT_SECONDS = 20
# Time for the peer to notice that a watcher has gone.
CLOSE_SECONDS = 0.2
# The last report must count at least the load of this many seconds. Its window is longer.
COUNTED_SECONDS = 5

# Takes the number of requests in a turn. Returns what the watcher saw of them, or fails.
Check = Callable[[int], dict[str, float]]
Watcher = Callable[[Lab, Contender, Workload], contextlib.AbstractContextManager[Check]]


@contextlib.contextmanager
def meshctl(lab: Lab, contender: Contender, *words: str) -> Iterator[Process]:
    """Runs the meshctl that lies beside meshgate, on the core of the load."""
    program = lab.options.programs["meshgate"].with_name("meshctl")
    if not program.is_file():
        raise Failure(f"this row needs {program}: build meshctl with the same profile")
    server = f"{own_address(contender.nodes[0])}:{ADMIN_PORT}"
    with Process([*pinned(lab.options.load_core), program, "--server", server, *words], lab.folder / "meshctl.log") as process:
        yield process
        process.check_running()
    time.sleep(CLOSE_SECONDS)


def printed(process: Process, start: str) -> list[str]:
    """The complete lines of a program's output that start so."""
    return [line for line in process.log.read_text(errors="replace").split("\n")[:-1] if line.startswith(start)]


def events(process: Process, path: str) -> int:
    """The requests for a path that a tap has printed."""
    return sum(json.loads(line)["path"] == path for line in printed(process, "{"))


def await_marker(process: Process, contender: Contender) -> None:
    """Sends marker requests until the tap prints one more."""
    before = events(process, MARKER)

    def seen() -> bool:
        # The backend responds with 404.
        with contextlib.suppress(http.client.HTTPException):
            client.get(contender.address, MARKER)[0].close()
        return events(process, MARKER) > before

    wait_until("print a request", seen, [process], TIMEOUT_SECONDS)


@contextlib.contextmanager
def nobody(_: Lab, __: Contender, ___: Workload) -> Iterator[Check]:
    """No watcher."""
    yield lambda _: {}


@contextlib.contextmanager
def tap(lab: Lab, contender: Contender, workload: Workload) -> Iterator[Check]:
    """A tap that every request matches."""
    with meshctl(lab, contender, "tap", "-o", "json") as process:
        def check(_: int) -> dict[str, float]:
            wait_until("print the load", lambda: events(process, workload.path) > 0, [process], TIMEOUT_SECONDS)
            return {"events printed": events(process, workload.path)}

        await_marker(process, contender)
        yield check


@contextlib.contextmanager
def filtered_tap(lab: Lab, contender: Contender, workload: Workload) -> Iterator[Check]:
    """A tap that no request of the load matches."""
    with meshctl(lab, contender, "tap", "-o", "json", "--path", MARKER) as process:
        def check(_: int) -> dict[str, float]:
            await_marker(process, contender)
            if events(process, workload.path):
                raise process.failure("printed requests that do not match its filter")
            return {"markers printed": events(process, MARKER)}

        await_marker(process, contender)
        yield check


@contextlib.contextmanager
def dashboard(lab: Lab, contender: Contender, _: Workload) -> Iterator[Check]:
    """The dashboard's stream of reports. It is the call of `meshctl top`, with more groupings."""
    with meshctl(lab, contender, "dashboard", "--no-open") as process:
        wait_until("print its address", lambda: bool(printed(process, "http://")), [process], TIMEOUT_SECONDS)
        url = urllib.parse.urlsplit(printed(process, "http://")[0])
        with contextlib.closing(http.client.HTTPConnection(url.netloc, timeout=TIMEOUT_SECONDS)) as connection:
            connection.request("GET", TOP, headers={"Authorization": f"Bearer {url.fragment.removeprefix('token=')}"})
            stream = connection.getresponse()

            def report() -> Any:
                line = stream.readline()
                if stream.status != 200 or b'"total"' not in line:
                    raise Failure(f"the dashboard sent no report: status {stream.status}, {line!r}")
                return json.loads(line)

            def check(requests: int) -> dict[str, float]:
                least = requests * min(1, COUNTED_SECONDS / lab.options.seconds)
                for _ in range(lab.options.seconds + TIMEOUT_SECONDS):
                    latest = report()
                    if latest["total"]["count"] >= least and all(latest[key] for key in ("routes", "rules", "calls")):
                        return {"requests counted": latest["total"]["count"]}
                raise Failure(f"the dashboard did not count {requests:,} requests: its last report is {latest}")

            report()
            yield check
