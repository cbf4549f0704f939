"""What a script consists of. Durations are in milliseconds. They shape the traffic, and no result depends on them."""

import dataclasses
import enum
import itertools
from typing import Literal

CANCELLED = 1
DEADLINE_EXCEEDED = 4


@dataclasses.dataclass(frozen=True)
class Step:
    """What the client does next in a call. After the last step, it reads until the call ends.

    `send` queues a message of `amount` bytes, and `close` ends the client's messages. `hold` waits for Event.RELEASE.
    """

    action: Literal["send", "close", "read", "sleep", "hold", "cancel"]
    amount: int = 0


CLOSE = Step("close")
READ = Step("read")
HOLD = Step("hold")
CANCEL = Step("cancel")


@dataclasses.dataclass(frozen=True)
class Plan:
    """What the pod does in a call, in this order."""

    # Whether it first reads all of the client's messages.
    collect: bool = True
    replies: int = 0
    size: int = 10
    # Before each reply.
    pause: int = 0
    then: Literal["end", "echo", "hang"] = "end"
    # A gRPC status, an HTTP status or a WebSocket's close code.
    status: int = 0
    reason: str = ""
    # The size of an additional gRPC trailer.
    padding: int = 0


@dataclasses.dataclass(frozen=True)
class Call:
    # For gRPC, `unary` or `stream` for each direction, as in `unary_stream`. For Chromium, `fetch`, `events` or `websocket`.
    shape: str
    steps: tuple[Step, ...]
    plan: Plan
    deadline: int = 0
    connection: int = 0

    @property
    def is_abandoned(self) -> bool:
        """Whether the client ends it, by a cancellation or its deadline."""
        return CANCEL in self.steps or self.plan.then == "hang"

    @property
    def expected(self) -> dict[str, int]:
        """The part of the result that follows from the script alone."""
        echoes = sum(step.action == "send" for step in self.steps) if self.plan.then == "echo" else 0
        status = CANCELLED if CANCEL in self.steps else DEADLINE_EXCEEDED if self.is_abandoned else self.plan.status
        return {"status": status, "messages": self.plan.replies + echoes}

    def __str__(self) -> str:
        words = [f"{step.action}:{step.amount}" if step.amount else step.action for step in self.steps]
        counted = [f"{word}*{len([*group])}".removesuffix("*1") for word, group in itertools.groupby(words)]
        shown = counted if len(counted) <= 10 else [*counted[:7], "...", *counted[-2:]]
        plan = " ".join(f"{name}={value!r}" for name, value in vars(self.plan).items() if value != getattr(Plan, name))
        return f"{self.shape} [{' '.join(shown)}]{f' deadline={self.deadline}' if self.deadline else ''}, pod [{plan}]"


class Event(enum.Enum):
    RELEASE = "the calls that hold go on, except the script's first"
    RELEASE_ALL = "all calls that hold go on"
    ROLLOUT = "a new pod replaces the old one, which drains, while the client keeps calling"


# The calls of a list start together, and the script goes on when each has ended or holds.
Stage = list[Call] | Event


@dataclasses.dataclass(frozen=True)
class Script:
    seed: int
    client: str
    # An ALPN name, or `h2c`. A gRPC client uses `h2` only with a Gateway, and `h2c` otherwise.
    transport: str
    # The name of the pod's port.
    backend: str
    # The time between a gRPC client's keepalive pings, or 0 for its default.
    keepalive: int
    scenes: list[str]
    stages: list[Stage]
    # The call that is repeated during a rollout.
    probe: Call

    def __str__(self) -> str:
        return f"seed {self.seed} ({self.client}, {self.transport} to port {self.backend}: {', '.join(self.scenes)})"
