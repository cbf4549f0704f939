"""Counts a proxy's user-space instructions for a request, with valgrind's callgrind."""

import dataclasses
import re
import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from rows import load, traffic
from rows.profile import Profile
from rows.proxies import Contender, Entry, Lab
from rows.sample import Sample
from rows.workload import Workload
from testkit import Failure
from testkit.peers import TUNNEL_PORT
from testkit.polling import poll
from testkit.process import Process, output

# The rows and scenarios with small responses and one worker thread.
ROWS = ("local-128", "local-h2", "cross-128", "cross-latency", "h1-128", "h1-10k", "tls", "h2")
UNIT = "instructions per request"
TCP_ESTABLISHED = "01"
SETTLE_SECONDS = 3
WARM_UP_REQUESTS = 256
ATTEMPTS = 4


@dataclasses.dataclass(frozen=True)
class Callgrind:
    """The profiler of one process. Its pipes and profiles are in the folder."""

    folder: Path

    def wrapper(self) -> list[str]:
        # Valgrind runs one thread at a time. Without fair scheduling, a busy worker starves the other threads.
        return ["valgrind", "--tool=callgrind", "--instr-atstart=no", "--separate-threads=yes", "--fair-sched=yes",
                f"--vgdb-prefix={self.folder}/vgdb", f"--callgrind-out-file={self.folder}/callgrind.out"]

    def send(self, process: Process, *command: str) -> None:
        """Returns once callgrind has carried out the command."""
        process.check_running()
        output(["vgdb", f"--vgdb-prefix={self.folder}/vgdb", f"--pid={process.pid}", *command], seconds=300)

    def dump(self, process: Process) -> Counter[Path]:
        """Writes a profile for each thread. Returns their instructions since the last `zero`."""
        self.send(process, "dump")
        totals = {file: re.search(rb"^totals: (\d+)", file.read_bytes(), re.MULTILINE) for file in self.folder.glob("callgrind.out.*")}
        counts = Counter({file: int(found[1]) for file, found in totals.items() if found})
        if not counts.total():
            raise Failure(f"callgrind counted nothing\n{process.log_tail()}")
        return counts


def has_tcp_tunnel() -> bool:
    """Whether any peer has a fallback connection. The metrics of the counted peer, which would tell, cannot be read."""
    sockets = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    return any(fields[2].endswith(f":{TUNNEL_PORT:04X}") and fields[3] == TCP_ESTABLISHED for fields in sockets)


def warm_up(contender: Contender) -> None:
    """Lets valgrind translate the code in steps: that of idle threads, of one request, and of many. All at once can trip the watchdog."""
    time.sleep(SETTLE_SECONDS)
    contender.wait_until_serving()
    load.exactly(contender.address, contender.workload, WARM_UP_REQUESTS)


def count_requests(contender: Contender, callgrind: Callgrind, process: Process, requests: int) -> bool:
    """Restarts the count and sends the requests. Returns whether they took the path that the row names."""
    before = 0.0
    if contender.has_tunnel:
        poll(lambda: not has_tcp_tunnel(), 30)
        contender.wait_until_serving()
        before = contender.tunnel_streams()
    callgrind.send(process, "zero")
    load.exactly(contender.address, contender.workload, requests)
    if not contender.has_tunnel:
        return True
    return not has_tcp_tunnel() and poll(lambda: contender.tunnel_streams() >= before + requests, 3)


def count_process(lab: Lab, name: str, workload: Workload, index: int) -> Counter[Path]:
    """Starts a contender with one of its processes under callgrind. Returns the instructions of that one's threads."""
    callgrind = Callgrind(lab.new_folder(f"callgrind-{name}"))
    with lab.running([Entry(name, name, workload, {index: callgrind.wrapper()})]) as (contender,):
        process = contender.processes[index]
        # Handshakes between peers would time out with instrumentation, so they come first.
        warm_up(contender)
        callgrind.send(process, "instrumentation", "on")
        warm_up(contender)
        for _ in range(ATTEMPTS):
            if count_requests(contender, callgrind, process, lab.options.requests):
                return callgrind.dump(process)
            print(f"  discarded a count of the {traffic.SIDES[index]} of {name}: it did not keep the tunnel over UDP", flush=True)
            time.sleep(SETTLE_SECONDS)
        raise process.failure("is too slow under callgrind: use an optimized build on an idle machine, or fewer --requests")


def count(lab: Lab, name: str, workload: Workload) -> Sample:
    """Adds up the worker threads of a contender. Two peers under callgrind are too slow for each other, so they take turns."""
    workers: dict[str, float] = {}
    others = 0
    profiles = []
    for index, side in enumerate(traffic.SIDES[:1 + workload.cross]):
        counts = count_process(lab, name, workload, index)
        # Profiles have no thread names. The other threads do periodic work, which grows with time and not with requests.
        profile, busiest = counts.most_common(1)[0]
        workers[f"in the {side}"] = busiest / lab.options.requests
        others += counts.total() - busiest
        profiles.append(str(profile))
    details = (workers if workload.cross else {}) | {"more on other threads": others / lab.options.requests}
    return Sample(sum(workers.values()), details, " and ".join(profiles) if lab.options.keep else "")


def measure(lab: Lab, names: Sequence[str], workload: Workload, _: Profile) -> dict[str, Sample]:
    """Runs one round, in which each contender runs alone."""
    return {name: count(lab, name, workload) for name in names}
