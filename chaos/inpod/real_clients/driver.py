"""Talks to a client's process, in lines of JSON. Each command has `do` and the number of a `connection`:

    connect     with `target`, `transport` and `keepalive`
    start       with the number of a new `call`, and its `shape`, `steps`, `deadline` and `plan`, which is text for the pod
    release     with the number of a `call` that holds
    disconnect

The client prints one line when it is ready. Then it prints `{"call": N}` when a call holds, and adds a `result` when the call has ended.
"""

import contextlib
import json
import queue
import subprocess
import threading
from pathlib import Path

from inpod.netns import Netns
from testkit import Failure, polling
from testkit.objects import Object

START_SECONDS = 300


class Driver:
    def __init__(self, command: list[object], netns: Netns | None, log: Path) -> None:
        self.log = log
        # Where the events of each call go, by its number.
        self.inboxes: dict[int, queue.SimpleQueue[Object]] = {}
        self.is_ready = False
        self.writing = threading.Lock()
        with netns.entered() if netns else contextlib.nullcontext(), log.open("wb") as errors:
            self.child = subprocess.Popen([*map(str, command)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors)
        threading.Thread(target=self.read, daemon=True).start()

    def read(self) -> None:
        assert self.child.stdout
        self.is_ready = bool(self.child.stdout.readline())
        for event in map(json.loads, self.child.stdout):
            if inbox := self.inboxes.get(event["call"]):
                inbox.put(event)
            if "result" in event:
                self.inboxes.pop(event["call"], None)

    def failure(self, what: str) -> Failure:
        return Failure(f"{self.log.stem} {what}:\n{self.log.read_text()[-2000:]}")

    def wait_until_ready(self) -> None:
        polling.poll(lambda: self.is_ready or self.child.poll() is not None, START_SECONDS)
        if not self.is_ready:
            raise self.failure("did not start")

    def send(self, commands: list[Object]) -> None:
        assert self.child.stdin
        if self.child.poll() is not None:
            raise self.failure("has exited")
        with self.writing:
            self.child.stdin.write("".join(f"{json.dumps(command)}\n" for command in commands).encode())
            self.child.stdin.flush()
