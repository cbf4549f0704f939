"""Generated sequences of failures, and the intended differences from nginx. docs/guides/failover.md lists them too."""

import dataclasses
import enum
import random

# How long each proxy avoids a server that has failed, in seconds. nginx counts its 10 s in whole seconds.
MEMORY_SECONDS = {"nginx": 11.0, "meshgate": 5.0}
# After this pause, both have forgotten.
LONG_PAUSE = 11.5
STEPS = 4


class Behavior(enum.Enum):
    """What a server does with a connection. A number is the status of its response."""

    OK = 200
    ERROR = 500
    BAD_GATEWAY = 502
    UNAVAILABLE = 503
    GATEWAY_TIMEOUT = 504
    REFUSE = "refuses"
    SILENT = "drops the SYN"
    BREAK = "closes after it has read the request"
    CUT = "closes in the middle of the response's body"

    @property
    def accepts(self) -> bool:
        return self not in (Behavior.REFUSE, Behavior.SILENT)


@dataclasses.dataclass(frozen=True)
class Step:
    """One request. The last server is the standby, and the others are the endpoints of the primary backend."""

    pause: float
    method: str
    body_bytes: int
    servers: tuple[Behavior, ...]

    def __str__(self) -> str:
        *primary, standby = (server.name for server in self.servers)
        return f"after {self.pause:g} s, {self.method} of {self.body_bytes} bytes to {'+'.join(primary)} with the standby {standby}"


@dataclasses.dataclass(frozen=True)
class Sequence:
    seed: int
    # Whether meshgate reaches each server through the tunnel.
    is_remote: tuple[bool, ...]
    steps: tuple[Step, ...]


@dataclasses.dataclass(frozen=True)
class Result:
    """What a proxy did in a step."""

    step: Step
    began: float
    ended: float
    # None if the response was cut.
    status: int | None
    # The index of each server that has read the request, in order.
    receivers: tuple[int, ...]

    @property
    def has_moved(self) -> bool:
        return len(self.step.servers) - 1 in self.receivers


def generate(seed: int) -> Sequence:
    rng = random.Random(seed)
    endpoints = rng.choice([1, 1, 2, 2, 3])
    down = [Behavior.REFUSE] * 3 + [Behavior.SILENT]
    anything = [*Behavior, Behavior.OK, Behavior.BREAK, Behavior.REFUSE]
    long_pause_before = rng.randrange(1, STEPS)
    steps = []
    for index in range(STEPS):
        choices = down if rng.random() < 0.35 else anything
        standby = rng.choice(anything) if rng.random() < 0.3 else Behavior.OK
        method = rng.choice(["GET", "POST", "POST"])
        body_bytes = rng.choice([0, 100, 100_000]) if method == "POST" else 0
        servers = (*rng.choices(choices, k=endpoints), standby)
        steps.append(Step(LONG_PAUSE if index == long_pause_before else 0, method, body_bytes, servers))
    return Sequence(seed, tuple(rng.random() < 0.5 for _ in range(endpoints + 1)), tuple(steps))


class Difference(enum.Enum):
    RESEND = "nginx moves a GET that a server has read without responding, and meshgate does not"
    AVOID = "nginx avoids each server for 10 s after it has failed or broken a request"
    SKIP = "meshgate skips a backend for 5 s after none of its endpoints has accepted"


def avoided(proxy: str, history: list[Result]) -> set[int]:
    """The servers that a proxy may leave out in the last step, because of earlier ones."""
    *earlier, now = history
    found: set[int] = set()
    for result in (result for result in earlier if now.began - result.ended <= MEMORY_SECONDS[proxy]):
        servers = result.step.servers
        if proxy == "nginx":
            found |= {index for index, server in enumerate(servers) if not server.accepts or server is Behavior.BREAK and index in result.receivers}
            continue
        for backend in range(len(servers) - 1), [len(servers) - 1]:
            if not any(servers[index].accepts for index in backend):
                found |= set(backend)
    return found


def explain(nginx: list[Result], meshgate: list[Result]) -> Difference | None:
    """Why only one proxy has moved the last request. None if that is not intended."""
    step = nginx[-1].step
    *primary, standby = range(len(step.servers))
    accepting = {index for index in primary if step.servers[index].accepts}
    should_move = not accepting and step.servers[standby].accepts
    if meshgate[-1].has_moved != should_move:
        left_out = {standby} if should_move else accepting
        return Difference.SKIP if left_out <= avoided("meshgate", meshgate) else None
    if should_move:
        return Difference.AVOID if standby in avoided("nginx", nginx) else None
    broken = {index for index in nginx[-1].receivers if index in accepting and step.servers[index] is Behavior.BREAK and step.method == "GET"}
    if accepting <= broken | avoided("nginx", nginx):
        return Difference.RESEND if broken else Difference.AVOID
    return None


def broken_promise(result: Result) -> str:
    """What is wrong with a result of meshgate, whatever nginx did."""
    if result.step.method == "POST" and len(result.receivers) > 1:
        return "the POST has arrived twice"
    if result.has_moved and len(set(result.receivers)) > 1:
        return "the request has moved after the primary backend had read it"
    status = result.step.servers[result.receivers[-1]].value if result.receivers else 503
    if isinstance(status, int) and result.status != status:
        return f"the client got {result.status} instead of {status}"
    return ""
