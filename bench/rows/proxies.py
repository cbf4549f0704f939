"""Starts the backend and the contenders."""

import contextlib
import json
import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from rows import client, configs, manifests
from rows.options import Options
from rows.system import Process, output, wait_until
from rows.workload import BACKEND_PORT, HOST, Address, Workload

METRICS_PORT = 15020
FIRST_NODE = {"meshgate": 10, "baseline": 20}
OTHERS = {"nginx": (configs.nginx, 8100), "haproxy": (configs.haproxy, 8200)}


@dataclass(frozen=True)
class Contender:
    """One proxy, or two in a row. The first process takes the client's connections."""

    name: str
    address: Address
    processes: list[Process]
    # The node number of each process, if they are meshgate's.
    nodes: list[int] = field(default_factory=list)

    def metrics(self, index: int = 0) -> dict[str, float]:
        """The metrics of one of meshgate's processes."""
        return client.metrics((f"127.{self.nodes[index]}.0.1", METRICS_PORT))

    def cpu(self) -> Counter[tuple[int, str]]:
        """CPU time so far in nanoseconds, by index of the process and thread name."""
        return Counter({(index, thread): time for index, process in enumerate(self.processes)
                        for thread, time in process.cpu_by_thread().items()})


class Lab:
    """What all rows share: the options, a folder and a certificate."""

    def __init__(self, options: Options, folder: Path) -> None:
        self.options, self.folder, self.pem = options, folder, folder / "web.pem"
        chain, key = self.pem.with_suffix(".crt"), self.pem.with_suffix(".key")
        output(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2",
                "-subj", f"/CN={HOST}", "-addext", f"subjectAltName=DNS:{HOST}", "-out", chain, "-keyout", key,
                "-addext", "basicConstraints=critical,CA:FALSE"])
        self.pem.write_text(chain.read_text() + key.read_text())

    @contextlib.contextmanager
    def backend(self) -> Iterator[None]:
        """Runs the backend on the core of the load."""
        command = configs.backend(self.options.backend, self.folder)
        with Process(command, self.options.load_core, self.folder / "backend.log") as process:
            wait_until("serve", lambda: client.serves(("127.0.0.1", BACKEND_PORT), Workload()), [process])
            yield

    @contextlib.contextmanager
    def contenders(self, names: Sequence[str], workload: Workload) -> Iterator[list[Contender]]:
        """Starts the contenders afresh, and waits until each serves the backend's response."""
        with contextlib.ExitStack() as stack:
            started = []
            for name in names:
                folder = Path(tempfile.mkdtemp(prefix=f"{name}-", dir=self.folder))
                start = self.start_meshgate if name in FIRST_NODE else self.start_other
                started.append(start(stack, name, workload, folder))
            for contender in started:
                wait_until_serving(contender, workload)
            yield started

    def start_other(self, stack: contextlib.ExitStack, name: str, workload: Workload, folder: Path) -> Contender:
        """Starts nginx or HAProxy."""
        configure, port = OTHERS[name]
        processes = []
        for hop in configs.hops(workload, port):
            config = folder / f"{name}-{hop.port}.conf"
            command = configure(self.options.programs[name], config, workload, hop, self.pem)
            processes.append(stack.enter_context(Process(command, self.options.proxy_core, config.with_suffix(".log"))))
        return Contender(name, ("127.0.0.1", port), processes)

    def start_meshgate(self, stack: contextlib.ExitStack, name: str, workload: Workload, folder: Path) -> Contender:
        """Starts one peer with both roles, or a gateway and a second peer that is the reconciler."""
        first = FIRST_NODE[name]
        roles = {first: ["gateway", "reconciler"]}
        if workload.cross or workload.routes:
            roles = {first: ["gateway"], first + 1: roles[first] if workload.cross else ["reconciler"]}
        manifests.write(folder / "source", workload, first + workload.cross, self.pem)
        return self.start_peers(stack, name, roles, workload, folder)

    def start_mesh(self, stack: contextlib.ExitStack, numbers: range, workload: Workload,
                   more: Sequence[manifests.Object]) -> Contender:
        """Starts gateways that serve `more` objects too. The first is the reconciler, and its node has the backend."""
        folder = Path(tempfile.mkdtemp(prefix="mesh-", dir=self.folder))
        manifests.write(folder / "source", workload, numbers[0], self.pem, more)
        roles = {number: ["gateway"] for number in numbers} | {numbers[0]: ["gateway", "reconciler"]}
        return self.start_peers(stack, "meshgate", roles, workload, folder)

    def start_peers(self, stack: contextlib.ExitStack, name: str, roles: dict[int, list[str]], workload: Workload,
                    folder: Path) -> Contender:
        """Starts a peer for each node number, on the source in `folder`."""
        processes = []
        for number in roles:
            config = folder / f"{name}-{number}.yaml"
            config.write_text(json.dumps({
                "node": manifests.node_name(number), "number": number, "roles": roles[number],
                "seeds": [other for other in roles if other != number], "threads": workload.threads,
                **{key: str(folder / key) for key in ("source", "run", "state")}}))
            command: list[str | Path] = [self.options.programs[name], "run", "--config", config]
            processes.append(stack.enter_context(Process(command, self.options.proxy_core, config.with_suffix(".log"))))
        return Contender(name, (f"127.{min(roles)}.1.1", manifests.PORT), processes, list(roles))


def wait_until_serving(contender: Contender, workload: Workload) -> None:
    """Waits for the last route and, across nodes, for a request that takes the tunnel over UDP."""
    host = f"r{workload.routes - 1}.{HOST}" if workload.routes else HOST

    def serving() -> bool:
        if not client.serves(contender.address, workload, host):
            return False
        if not (workload.cross and contender.nodes):
            return True
        hosted = client.total(contender.metrics(1), "meshgate_tunnel_hosted_total")
        return hosted > 0 and not client.total(contender.metrics(), "meshgate_tunnel_fallback")

    wait_until("serve", serving, contender.processes)
