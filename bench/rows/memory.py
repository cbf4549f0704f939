"""Measures one round of a row at rest: the memory of idle connections and of routes."""

import contextlib
import select
import socket
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from rows import client
from rows.profile import Profile
from rows.proxies import Contender, Lab
from rows.sample import Sample
from rows.workload import Workload
from testkit import Failure
from testkit.metrics import total
from testkit.process import raise_open_files

# Time for a proxy to release what it no longer needs.
SETTLE_SECONDS = 2
# Connections that are open before the first reading, so that one-time allocations do not count.
WARM_CONNECTIONS = 100
# Fewer than the ephemeral ports of one source address.
CONNECTIONS_PER_SOURCE = 10_000
# Files that the benchmark needs beside its connections.
SPARE_FILES = 32


class Idle(contextlib.ExitStack):
    """Connections that have each served one request."""

    def __init__(self, contender: Contender, workload: Workload) -> None:
        super().__init__()
        self.address, self.workload = contender.address, workload
        self.connections: list[socket.socket] = []

    def grow(self, count: int) -> None:
        """Opens connections until there are `count`."""
        while len(self.connections) < count:
            source = f"127.99.0.{1 + len(self.connections) // CONNECTIONS_PER_SOURCE}"
            connection, _ = client.get(self.address, self.workload.path, self.workload.listener == "HTTPS", source=source)
            self.connections.append(self.enter_context(connection))

    def still_open(self) -> int:
        """The connections that the proxy has not closed."""
        closed = select.poll()
        for connection in self.connections:
            closed.register(connection, select.POLLRDHUP)
        return len(self.connections) - len(closed.poll(0))


def idle_connection(_: Lab, contender: Contender, workload: Workload) -> Sample:
    """KiB of resident memory that one more idle connection takes."""
    with Idle(contender, workload) as idle:
        idle.grow(WARM_CONNECTIONS)
        before = contender.processes[0].memory()
        idle.grow(WARM_CONNECTIONS + workload.connections)
        time.sleep(SETTLE_SECONDS)
        grown = contender.processes[0].memory() - before
        if idle.still_open() < len(idle.connections):
            raise Failure(f"{contender.name} closed idle connections")
    return Sample(grown / 1024 / workload.connections)


def many_connections(lab: Lab, contender: Contender, workload: Workload) -> Sample:
    """The idle connections that one peer holds, and what limits their number."""
    process, files, wanted = contender.processes[0], raise_open_files(), lab.options.connections
    before = process.memory()
    with Idle(contender, workload) as idle:
        try:
            idle.grow(min(wanted, files - SPARE_FILES))
            limit = "--connections" if len(idle.connections) == wanted else "the benchmark's own open files"
        except client.ERRORS as error:
            limit = f"the next connection, which failed with {error!r}"
        time.sleep(SETTLE_SECONDS)
        held, resident, metrics = idle.still_open(), process.memory(), contender.metrics()
        closed = len(idle.connections) - held
    if not held:
        raise Failure(f"{contender.name} held no connection: limited by {limit}")
    refusals = [name.split('"')[1] for name, count in metrics.items()
                if name.startswith("meshgate_connections_refused_total{") and count]
    if refusals:
        limit = f"the peer, which refused the next one ({', '.join(refusals)})"
    allowed = total(metrics, "meshgate_limit", 'resource="connections"')
    note = f"limited by {limit}; the peer allows {allowed:,.0f} connections with a hard limit of {files:,} open files"
    if closed:
        note += f"; it closed {closed:,} more while they were idle"
    return Sample(held, {"MB resident": resident / 1e6, "KiB each": (resident - before) / 1024 / held}, note)


def gateway(_: Lab, contender: Contender, __: Workload) -> Sample:
    """MB of resident memory of a gateway that serves all routes."""
    time.sleep(SETTLE_SECONDS)
    process = contender.processes[0]
    details = {"MB of it anonymous": process.memory("RssAnon") / 1e6, "MB at the peak": process.memory("VmHWM") / 1e6}
    return Sample(process.memory() / 1e6, details)


@dataclass(frozen=True)
class AtRest:
    """A measurement in which each contender runs alone."""

    figure: Callable[[Lab, Contender, Workload], Sample]

    def __call__(self, lab: Lab, names: Sequence[str], workload: Workload, _: Profile) -> dict[str, Sample]:
        """Runs one round."""
        samples = {}
        for name in names:
            with lab.contenders([name], workload) as (contender,):
                samples[name] = self.figure(lab, contender, workload)
        return samples
