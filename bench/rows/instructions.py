"""Counts a proxy's user-space instructions, allocations and system calls for a request, with valgrind's callgrind."""

import dataclasses
import time
from collections.abc import Sequence
from pathlib import Path

from rows import callgrind_profile, load, traffic
from rows.callgrind_profile import Counts
from rows.profile import Profile
from rows.proxies import Contender, Entry, Lab
from rows.sample import Sample
from rows.workload import Workload
from testkit import Failure
from testkit.peers import TUNNEL_PORT
from testkit.polling import poll
from testkit.process import Process, output

# The rows and scenarios with small responses and one worker thread.
ROWS = ("local-128", "local-web", "local-ingress", "local-ingress-h2", "local-filters", "local-h2", "cross-128", "cross-web", "cross-latency",
        "local-policies", "cross-policies", "h1-128", "h1-10k", "tls", "h2")
# meshgate's instructions for a request, with the default number of requests.
BUDGETS = {"local-128": 16_000, "local-web": 22_900, "local-ingress": 31_600, "local-ingress-h2": 99_000, "local-filters": 27_800,
           "local-h2": 43_000, "cross-128": 54_400, "cross-web": 149_000}
BUDGET_REQUESTS = 3200
BUDGET_TOLERANCE = 1.03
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
                "--collect-systime=yes", "--compress-strings=no",
                f"--vgdb-prefix={self.folder}/vgdb", f"--callgrind-out-file={self.folder}/callgrind.out"]

    def send(self, process: Process, *command: str) -> None:
        """Returns once callgrind has carried out the command."""
        process.check_running()
        output(["vgdb", f"--vgdb-prefix={self.folder}/vgdb", f"--pid={process.pid}", *command], seconds=300)

    def dump(self, process: Process) -> dict[Path, Counts]:
        """Writes a profile for each thread. Returns their counts since the last `zero`."""
        self.send(process, "dump")
        counts = {file: callgrind_profile.read(file) for file in self.folder.glob("callgrind.out.*")}
        if not any(thread.instructions for thread in counts.values()):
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


def count_process(lab: Lab, name: str, workload: Workload, index: int) -> dict[Path, Counts]:
    """Starts a contender with one of its processes under callgrind. Returns the counts of that one's threads."""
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
    requests = lab.options.requests
    details: dict[str, float] = {}
    total = others = 0
    profiles = []
    for index, side in enumerate(traffic.SIDES[:1 + workload.cross]):
        counts = count_process(lab, name, workload, index)
        # Profiles have no thread names. The other threads do periodic work, which grows with time and not with requests.
        profile, worker = max(counts.items(), key=lambda item: item[1].instructions)
        place = f" in the {side}" if workload.cross else ""
        if workload.cross:
            details[place.strip()] = worker.instructions / requests
        details |= {f"allocations{place}": worker.allocations / requests, f"system calls{place}": worker.system_calls / requests}
        total += worker.instructions
        others += sum(thread.instructions for thread in counts.values()) - worker.instructions
        profiles.append(str(profile))
    details["more on other threads"] = others / requests
    return Sample(total / requests, details, " and ".join(profiles) if lab.options.keep else "")


def measure(lab: Lab, names: Sequence[str], workload: Workload, _: Profile) -> dict[str, Sample]:
    """Runs one round, in which each contender runs alone."""
    return {name: count(lab, name, workload) for name in names}
