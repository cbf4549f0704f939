"""Starts the backend and the contenders."""

import contextlib
import resource
import socket
import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from rows import client, configs, manifests
from rows.options import NODE_NUMBERS, Options
from rows.workload import BACKEND_PORT, HOP_PORT, HOST, INGRESS_PORTS, PORT, Address, Workload
from testkit import Failure, tls
from testkit.metrics import Metrics, scrape, total
from testkit.objects import Object
from testkit.peers import MeshFolder, gateway_address, own_address
from testkit.polling import wait_until
from testkit.process import Process, pinned

OTHERS = {"nginx": configs.nginx, "haproxy": configs.haproxy, "traefik": configs.traefik}
OBJECTS_PER_FILE = 500
# Enough for 10,000 routes, or for a start under valgrind.
START_SECONDS = 300
LOW_PORT_OFFSET = 10_000


def ingress_port(ip: str, workload: Workload) -> int:
    """The port at which a peer will serve Ingresses. It adds the offset if this user may not bind the standard port."""
    port = INGRESS_PORTS[workload.listener]
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((ip, port))
        except PermissionError:
            return port + LOW_PORT_OFFSET
        except OSError as error:
            raise Failure(f"an Ingress needs {ip}:{port}: {error.strerror}") from error
    return port


@dataclass(frozen=True)
class Entry:
    """A contender that has not started yet."""

    # In the report.
    name: str
    # A key of `Options.programs`.
    program: str
    workload: Workload
    # The valgrind command for a process, by its index.
    valgrind: dict[int, list[str]] = field(default_factory=dict)


@dataclass(frozen=True)
class Contender:
    """One proxy, or two in a row. The first process takes the client's connections."""

    name: str
    workload: Workload
    address: Address
    processes: list[Process]
    # The node number of each process, if they are meshgate's.
    nodes: list[int] = field(default_factory=list)
    # The indexes of the processes under valgrind.
    instrumented: frozenset[int] = frozenset()

    @property
    def has_tunnel(self) -> bool:
        return self.workload.cross and bool(self.nodes)

    def metrics(self, index: int = 0) -> Metrics:
        """The metrics of one of meshgate's processes."""
        return scrape(own_address(self.nodes[index]))

    def cpu(self) -> Counter[tuple[int, str]]:
        """CPU time so far in nanoseconds, by index of the process and thread name."""
        return Counter({(index, thread): time for index, process in enumerate(self.processes)
                        for thread, time in process.cpu_by_thread().items()})

    def readable_metrics(self) -> dict[int, Metrics]:
        """The metrics of the peers that do not run under valgrind, by index."""
        # A scrape can crash the others: for the page size, rustix reads the vDSO, which valgrind has unmapped.
        return {index: self.metrics(index) for index in range(len(self.nodes)) if index not in self.instrumented}

    def tunnel_streams(self) -> float:
        """The streams that have crossed the tunnel so far."""
        names = ("meshgate_tunnel_streams_opened_total", "meshgate_tunnel_hosted_total")
        return min(total(metrics, names[index]) for index, metrics in self.readable_metrics().items())

    def wait_until_serving(self) -> None:
        """Waits for the last route and, across nodes, for a request that takes the tunnel over UDP."""
        def serving() -> bool:
            if not client.serves(self.address, self.workload):
                return False
            if not self.has_tunnel:
                return True
            over_tcp = any(total(metrics, "meshgate_tunnel_fallback") for metrics in self.readable_metrics().values())
            return self.tunnel_streams() > 0 and not over_tcp

        wait_until("serve", serving, self.processes, START_SECONDS)


class Lab:
    """What all rows share: the options, a folder, a certificate and the backend."""

    def __init__(self, options: Options, folder: Path, is_private: bool) -> None:
        """Only in a private network does the backend listen on every address."""
        self.options = options
        self.folder = folder
        self.certificate = tls.self_signed(folder, HOST)
        self.numbers_in_use: set[int] = set()
        self.backend_address = (f"127.{options.number}.0.10", BACKEND_PORT)
        command = configs.backend(options.backend, folder / "backend.conf", "*" if is_private else self.backend_address[0])
        self.backend = Process([*pinned(options.load_core), *command], folder / "backend.log")

    @contextlib.contextmanager
    def running_backend(self) -> Iterator[None]:
        """Runs the backend on the core of the load."""
        with self.backend:
            wait_until("serve", lambda: client.serves(self.backend_address, Workload()), [self.backend])
            yield

    def backend_connections(self) -> int:
        """The connections that the backend has accepted so far, including one for this call."""
        connection, body = client.get(self.backend_address, configs.CONNECTIONS_PATH)
        connection.close()
        return int(body)

    def load_cpu(self) -> float:
        """Seconds of CPU time so far, of the backend and of the load tools that have exited."""
        tools = resource.getrusage(resource.RUSAGE_CHILDREN)
        return tools.ru_utime + tools.ru_stime + self.backend.cpu_by_thread().total() / 1e9

    def contenders(self, names: Sequence[str], workload: Workload) -> contextlib.AbstractContextManager[list[Contender]]:
        """Starts programs for one workload."""
        return self.running([Entry(name, name, workload) for name in names])

    @contextlib.contextmanager
    def running(self, entries: Sequence[Entry]) -> Iterator[list[Contender]]:
        """Starts the contenders afresh, and waits until each serves the backend's response."""
        with contextlib.ExitStack() as stack:
            started = [(self.start_other if entry.program in OTHERS else self.start_meshgate)(stack, entry) for entry in entries]
            for contender in started:
                contender.wait_until_serving()
            yield started

    def reserve_numbers(self, stack: contextlib.ExitStack, count: int) -> list[int]:
        """The next free node numbers from `--number`. Each gives a process its addresses."""
        in_order = sorted(NODE_NUMBERS, key=lambda number: number < self.options.number)
        numbers = [number for number in in_order if number not in self.numbers_in_use][:count]
        self.numbers_in_use.update(numbers)
        stack.callback(self.numbers_in_use.difference_update, numbers)
        return numbers

    def new_folder(self, name: str) -> Path:
        return Path(tempfile.mkdtemp(prefix=f"{name}-", dir=self.folder))

    def wrapper(self, entry: Entry, index: int, roles: Sequence[str] = ()) -> list[str]:
        """The words before the command of one of a contender's processes. Only a meshgate peer has `roles`."""
        second_core = [self.options.load_core] if entry.workload.both_cores else []
        return [*pinned(self.options.proxy_core, *second_core), *entry.valgrind.get(index, [])]

    def start_other(self, stack: contextlib.ExitStack, entry: Entry) -> Contender:
        """Starts nginx, HAProxy or Traefik."""
        folder = self.new_folder(entry.program)
        workload = entry.workload
        numbers = self.reserve_numbers(stack, 1 + workload.cross)
        addresses = [(gateway_address(number), port) for number, port in zip(numbers, (PORT, HOP_PORT), strict=False)]
        processes = []
        for index, hop in enumerate(configs.hops(workload, addresses, self.backend_address)):
            config = folder / f"{entry.program}-{index}.conf"
            command = OTHERS[entry.program](self.options.programs[entry.program], config, workload, hop, self.certificate.combined)
            processes.append(stack.enter_context(Process([*self.wrapper(entry, index), *command], config.with_suffix(".log"))))
        return Contender(entry.name, workload, addresses[0], processes)

    def start_meshgate(self, stack: contextlib.ExitStack, entry: Entry) -> Contender:
        """Starts one peer with both roles, or two peers of which one is the reconciler."""
        roles = [["gateway", "reconciler"]]
        if entry.workload.cross:
            roles = [["gateway"], ["gateway", "reconciler"]]
        elif entry.workload.routes or entry.valgrind:
            roles = [["gateway"], ["reconciler"]]
        # Under valgrind, a leader would keep losing its lease.
        if 1 in entry.valgrind:
            roles.reverse()
        return self.start_peers(stack, entry, roles, [])

    def start_mesh(self, stack: contextlib.ExitStack, size: int, workload: Workload, more: Sequence[Object]) -> Contender:
        """Starts gateways that serve `more` objects too. The first is the reconciler, and its node has the backend."""
        roles = [["gateway", "reconciler"]] + [["gateway"]] * (size - 1)
        return self.start_peers(stack, Entry("meshgate", "meshgate", workload), roles, more)

    def start_peers(self, stack: contextlib.ExitStack, entry: Entry, roles: list[list[str]], more: Sequence[Object]) -> Contender:
        """Starts a peer for each list of roles."""
        mesh = MeshFolder(self.new_folder(entry.program), self.options.programs[entry.program])
        workload = entry.workload
        numbers = self.reserve_numbers(stack, len(roles))
        ip = gateway_address(numbers[0])
        address = (ip, ingress_port(ip, workload) if workload.is_ingress else PORT)
        backend_node = numbers[1 if workload.cross else 0]
        items = [*manifests.generate(workload, backend_node, self.backend_address[0], self.certificate), *more]
        for start in range(0, len(items), OBJECTS_PER_FILE):
            mesh.put(f"{start:05}.yaml", items[start:start + OBJECTS_PER_FILE])
        processes = []
        for index, number in enumerate(numbers):
            seeds = [other for other in numbers if other != number]
            # Reading its memory crashes a peer under valgrind, as a scrape does.
            settings: Object = {"memoryLimitBytes": 0} if index in entry.valgrind else {}
            if workload.is_ingress:
                settings["lowPortOffset"] = LOW_PORT_OFFSET
            if workload.has_access_log and index == 0:
                settings["accessLog"] = mesh.path / "access.log"
            peer = mesh.peer(number, self.wrapper(entry, index, roles[index]), roles=roles[index], seeds=seeds, threads=workload.threads, **settings)
            processes.append(stack.enter_context(peer))
        return Contender(entry.name, workload, address, processes, numbers, frozenset(entry.valgrind))
