"""What the TCP and UDP interpreters of a script share."""

import abc
import dataclasses
import errno
import random
import select
import socket
import time
from collections.abc import Callable

from inpod.differential.model import Difference
from inpod.differential.script import Script, Step
from inpod.pod import Pod

CHUNK = 1 << 17
# A prime, so that a lost or repeated buffer shifts the pattern.
PERIOD = 1000003
PATTERN = random.Random(0).randbytes(PERIOD) * 2
BURST_BYTES = 100
OTHER = {"client": "server", "server": "client"}


def error_name(error: OSError) -> str:
    return errno.errorcode.get(error.errno or 0, "a timeout")


def ready(sock: socket.socket, events: int, seconds: float) -> bool:
    poll = select.poll()
    poll.register(sock, events)
    return bool(poll.poll(seconds * 1000))


@dataclasses.dataclass(frozen=True)
class Setup:
    """Where one run of a script takes place."""

    pods: dict[str, Pod]
    server_port: int
    destination: tuple[str, int]
    remove_pod: Callable[[Pod], None]
    # A call that must return, and makes no progress for this many seconds, hangs.
    timeout: float


class Session(abc.ABC):
    KIND: int
    LAST_STEPS: tuple[Step, ...]

    def __init__(self, script: Script, setup: Setup) -> None:
        self.script = script
        self.setup = setup
        self.family = socket.AF_INET if script.family == 4 else socket.AF_INET6
        self.sockets: dict[str, socket.socket] = {}
        self.position = "connect"

    @abc.abstractmethod
    def connect(self) -> None: ...

    @abc.abstractmethod
    def take(self, step: Step) -> None: ...

    def run(self, before_step: Callable[[int], None]) -> None:
        """Raises the first difference."""
        try:
            self.connect()
            for number, step in enumerate(self.script.steps + self.LAST_STEPS, 1):
                self.position = f"step {number}, `{step}`" if number <= len(self.script.steps) else f"the final `{step}`"
                before_step(number)
                if step.action == "pause":
                    time.sleep(step.amount / 1000)
                else:
                    self.take(step)
                if step.action == "remove":
                    self.setup.remove_pod(self.setup.pods[step.side])
        finally:
            for sock in self.sockets.values():
                sock.close()

    def bind_server(self) -> socket.socket:
        pod = self.setup.pods["server"]
        bound = self.script.target == "bound"
        sock = pod.netns.open(self.family if bound else socket.AF_INET6, self.KIND)
        try:
            sock.bind((pod.address(self.script.family) if bound else "::", self.setup.server_port))
        except OSError as error:
            sock.close()
            raise Difference(f"bind fails with {error_name(error)}") from error
        return sock

    def check_client_address(self, address: str) -> None:
        if address.removeprefix("::ffff:") != self.setup.pods["client"].address(self.script.family):
            raise Difference("wrong client address", address)

    def pattern_offset(self, sender: str, position: int) -> int:
        """Differs for each run and direction, so that bytes from another stream are noticed."""
        return (self.setup.server_port * 7919 + (sender == "server") * (PERIOD // 2) + position) % PERIOD
