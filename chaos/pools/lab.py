"""Two peers in directory mode, and the program that plays the pickers, the pods and the clients."""

import contextlib
import http.client
import json
import socket
import subprocess
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

from pools import manifests
from pools.calls import SECONDS, WAYS, Call
from pools.manifests import NODES
from pools.tokens import Issuer
from testkit import Failure, metrics, polling
from testkit.objects import Object
from testkit.peers import ADMIN_PORT, MeshFolder, own_address
from testkit.process import Process
from testkit.tls import self_signed

# Each check has a name, and raises Failure.
Checks = Iterator[tuple[str, Callable[[], object]]]
CONTROL = ("127.0.0.1", 7000)
START_SECONDS = 60
# Longer than any call.
CONTROL_SECONDS = 300


class Lab:
    def __init__(self, root: Path, mock: Path, is_short: bool, stack: contextlib.ExitStack) -> None:
        """`root` has meshgate and meshctl. The processes end with `stack`."""
        self.root = root
        self.is_short = is_short
        self.calls: list[Call] = []
        self.issuer = Issuer(root)
        authority = self_signed(root, "ca.example", "ca")
        self.objects = manifests.everything(root, authority, self.issuer.key_set)
        folder = self.folder = MeshFolder(root, root / "meshgate")
        folder.put("all.json", self.objects)
        command = [
            mock, "-control", f"{CONTROL[0]}:{CONTROL[1]}", "-certificate", manifests.picker_certificate(root, authority),
            "-pickers", ",".join(manifests.TLS_PICKERS.values()), "-plain-pickers", manifests.PLAIN_PICKER,
            "-models", ",".join(manifests.MODELS), "-traps", ",".join(manifests.NON_MEMBERS.values()),
        ]
        peers = [folder.peer(node, threads=1, seeds=[other for other in NODES if other != node], http3=True, accessLog=self.access_log(node))
                 for node in NODES]
        self.processes = [stack.enter_context(process) for process in [*peers, Process(command, root / "mock.log")]]
        polling.wait_until("serve", self.is_ready, self.processes, START_SECONDS, interval=0.2)
        self.calls.clear()

    def access_log(self, node: int) -> Path:
        return self.root / f"access-{node}.log"

    def is_ready(self) -> bool:
        """Whether each gateway serves a pool, and has a tunnel to the other."""
        with socket.socket() as probe:
            if probe.connect_ex(CONTROL):
                return False
        serving = [peer for peer in json.loads(self.meshctl("peers", "-o", "json") or "{}").get("peers", []) if peer["state"] == "serving"]
        return (len(serving) == len(NODES)
                and all(call.client["status"] == 200 for call in self.run(Call("unpicked", way) for way in WAYS))
                and all(self.metric(node, "meshgate_tunnel_connected_peers") for node in NODES))

    def meshctl(self, *words: object) -> str:
        """Its standard output, whatever its exit code."""
        command = [str(self.root / "meshctl"), "--server", f"{own_address(NODES[0])}:{ADMIN_PORT}", *map(str, words)]
        return subprocess.run(command, capture_output=True, text=True, timeout=START_SECONDS, check=False).stdout

    @contextlib.contextmanager
    def having(self, *added: Object) -> Iterator[None]:
        """Adds objects for the length of a block, and waits until both peers serve each change."""
        try:
            self.folder.put("added.json", list(added))
            self.meshctl("wait")
            yield
        finally:
            (self.folder.folders["source"] / "added.json").unlink(missing_ok=True)
            self.meshctl("wait")

    def metric(self, node: int, name: str, *labels: str) -> float:
        return metrics.total(metrics.scrape(own_address(node)), name, *labels)

    def control(self, action: str, argument: object = None) -> Any:
        with contextlib.closing(http.client.HTTPConnection(*CONTROL, timeout=CONTROL_SECONDS)) as connection:
            connection.request("POST", f"/{action}", json.dumps(argument).encode())
            response = connection.getresponse()
            if response.status != 200:
                raise Failure(f"the mock refused /{action}: {response.read().decode()}")
            return json.load(response)

    def start(self, calls: Iterable[Call]) -> list[Call]:
        started = list(calls)
        self.calls += started
        self.control("start", [call.order() for call in started])
        return started

    def refresh(self, calls: list[Call], action: str = "records") -> list[Call]:
        for call, record in zip(calls, self.control(action, [call.id for call in calls]), strict=True):
            call.record = record
        return calls

    def finish(self, calls: list[Call]) -> list[Call]:
        """Waits for the calls' clients."""
        return self.refresh(calls, "wait")

    def resume(self, calls: list[Call]) -> None:
        self.control("resume", [call.id for call in calls])

    def run(self, calls: Iterable[Call]) -> list[Call]:
        """Makes the calls at the same time."""
        return self.finish(self.start(calls))

    def send(self, call: Call) -> Call:
        return self.run([call])[0]

    def each_way(self, route: str, **fields: Any) -> Iterator[Call]:
        """Makes the call on each way, one after the other. The full run does that three times."""
        return (self.send(Call(route, way, **fields)) for way in WAYS * (1 if self.is_short else 3))

    def eventually(self, calls: list[Call], holds: Callable[[Call], object], problem: str, seconds: float = SECONDS) -> None:
        if lagging := polling.remaining(lambda: [call for call in self.refresh(calls) if not holds(call)], seconds, 0.005 + len(calls) / 2000):
            raise lagging[0].failure(problem if len(calls) == 1 else f"{problem}, for {len(lagging)} of {len(calls)} calls")

    def await_first_token(self, calls: list[Call]) -> None:
        self.eventually(calls, lambda call: call.client["lines"] or call.client["done"], "no token has arrived")

    def expect_cancelled(self, call: Call) -> None:
        self.eventually([call], lambda _: call.pod["cancelled_at"], "the pod's request was not cancelled")

    def log_lines(self) -> dict[str, Object]:
        """The access logs, by path."""
        lines = (line for node in NODES for line in self.access_log(node).read_text().split("\n")[:-1])
        return {entry["path"]: entry for entry in map(json.loads, lines)}

    def audit(self) -> Checks:
        """What must hold for every call of the run."""
        def arrived_once(receivers: str) -> None:
            for call in self.refresh(self.calls):
                call.require(len(call.record[receivers]) <= 1, "the request arrived twice")

        def streams_ended() -> None:
            self.eventually(self.calls, lambda call: all(stream["ended_at"] for stream in call.record["pickers"]), "a picker's stream is open")

        def nothing_trapped() -> None:
            if count := self.control("trapped"):
                raise Failure(f"they had {count} connections")

        def logged() -> None:
            calls = [call for call in self.calls if call.logged]
            lines = polling.poll(self.log_lines, SECONDS, 0.2, until=lambda found: all(call.path in found for call in calls))
            found = {call.id: {name: lines.get(call.path, {}).get(name) for name in call.logged} for call in calls}
            if wrong := [call for call in calls if found[call.id] != call.logged]:
                first = wrong[0]
                raise first.failure(f"{len(wrong)} of {len(calls)} lines differ, such as {found[first.id]} in place of {first.logged}")

        def still_running() -> None:
            for process in self.processes:
                process.check_running()
                if "panic" in process.log.read_text(errors="replace"):
                    raise process.failure("has panicked")

        for receivers in "pods", "pickers":
            yield f"none of {len(self.calls):,} requests reached the {receivers} twice", partial(arrived_once, receivers)
        yield "no picker's stream stayed open", streams_ended
        yield "the listeners outside the pools were never dialled", nothing_trapped
        yield "the access log has the expected reasons, backends and ways", logged
        yield "no process has exited or panicked", still_running
