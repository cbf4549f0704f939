"""Runs one script one way, and records what the client and the pod see."""

import concurrent.futures
import dataclasses
import itertools
import json
import queue
import time

from inpod.real_clients.driver import Driver
from inpod.real_clients.lab import Backend
from inpod.real_clients.script import Call, Event, Script
from testkit import polling
from testkit.objects import Object

# Numbers connections and calls.
SERIALS = itertools.count(1)
PROBE_SECONDS = 0.02


@dataclasses.dataclass(frozen=True)
class Position:
    """Where a call is in its script. All probes of a rollout have one position."""

    stage: int
    index: int
    call: Call


@dataclasses.dataclass
class Transcript:
    results: list[tuple[Position, Object]] = dataclasses.field(default_factory=list)
    # The calls that made no progress, which ended the run.
    hung: list[Position] = dataclasses.field(default_factory=list)
    # The calls that ended at the pod while the client held them open.
    cut: list[Position] = dataclasses.field(default_factory=list)
    leftovers: str = ""


class Session:
    def __init__(self, script: Script, driver: Driver, backend: Backend, timeout: float) -> None:
        self.script = script
        self.driver = driver
        self.backend = backend
        self.timeout = timeout
        self.inbox: queue.SimpleQueue[Object] = queue.SimpleQueue()
        self.transcript = Transcript()
        # The driver's number of each of the script's connections.
        self.connections: dict[int, int] = {}
        # By the driver's number of the call.
        self.running: dict[int, Position] = {}
        self.holding: dict[int, Position] = {}
        self.started: set[int] = set()
        self.released: set[int] = set()

    def run(self) -> Transcript:
        try:
            for number, stage in enumerate(self.script.stages):
                if isinstance(stage, list):
                    self.start(number, stage)
                elif stage is Event.ROLLOUT:
                    self.roll_out(number)
                else:
                    self.find_cut_calls()
                    self.release([call for call, position in self.holding.items() if position.stage or stage is Event.RELEASE_ALL])
                self.wait()
            if self.backend.way.drains_last(self.script):
                self.backend.drain()
            # The connections are still open, so only the end of a call can have told the pod.
            self.transcript.leftovers = polling.remaining(lambda: self.backend.leftovers(self.started), self.timeout)
        except queue.Empty:
            self.transcript.hung = [*self.running.values()]
            self.holding |= self.running
            self.release([*self.holding])
        self.driver.send([{"do": "disconnect", "connection": connection} for connection in self.connections.values()])
        self.backend.servers[self.backend.spare].kill()
        return self.transcript

    def connection(self, call: Call) -> int:
        if call.connection not in self.connections:
            number = self.connections[call.connection] = next(SERIALS)
            destination = self.backend.destination(self.script)
            self.driver.send([{"do": "connect", "connection": number, "keepalive": self.script.keepalive, **destination}])
        return self.connections[call.connection]

    def start(self, stage: int, calls: list[Call]) -> None:
        commands = []
        for index, call in enumerate(calls):
            number = next(SERIALS)
            self.started.add(number)
            self.running[number] = Position(stage, index, call)
            self.driver.inboxes[number] = self.inbox
            plan = json.dumps({**vars(call.plan), "call": number})
            commands.append({"do": "start", "connection": self.connection(call), "call": number, "shape": call.shape,
                             "steps": [*map(vars, call.steps)], "deadline": call.deadline, "plan": plan})
        self.driver.send(commands)

    def find_cut_calls(self) -> None:
        """The client's own cancellation would hide that a proxy has ended a call before."""
        open_calls = self.backend.open_calls()
        self.transcript.cut += [position for call, position in self.holding.items() if position.call.is_abandoned and call not in open_calls]

    def release(self, calls: list[int]) -> None:
        self.running |= {call: self.holding.pop(call) for call in calls}
        self.driver.send([{"do": "release", "connection": self.connection(self.running[call].call), "call": call}
                          for call in calls if call not in self.released])
        self.released.update(calls)

    def wait(self) -> None:
        """Waits until each running call has ended or holds. Raises queue.Empty if none does so within the timeout."""
        while self.running:
            event = self.inbox.get(timeout=self.timeout)
            position = self.running.pop(event["call"])
            if "result" in event:
                self.transcript.results.append((position, event["result"]))
            else:
                self.holding[event["call"]] = position

    def roll_out(self, stage: int) -> None:
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            rollout = pool.submit(self.backend.roll_out, self.script)
            is_done = False
            while not is_done:
                is_done = rollout.done()
                self.start(stage, [self.script.probe])
                self.wait()
                time.sleep(PROBE_SECONDS)
            rollout.result()
