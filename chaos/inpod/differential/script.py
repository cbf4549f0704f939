"""A script is a connection and the steps that its two ends take, one after the other:

    tcp ipv6 service; client write 100; server write 5; server close; client read

The client connects to one of:

    pod             a server on the wildcard address, with one socket for both families
    bound           a server that is bound to its pod's address
    service         a server behind a Service
    closed          a port without a server
    closed-service  such a port behind a Service
    empty-service   a Service without endpoints

Steps:

    write N     N bytes, or one datagram of that size. While a write blocks, the other end reads slowly
    burst N     N small writes or datagrams
    read [N]    up to N bytes or datagrams, or all that the other end has sent, including the end of the stream
    pause N     wait N milliseconds
    flush       TCP: wait until all is acknowledged. Meanwhile the other end reads slowly
    probe       TCP: if the other end has closed, write until that fails
    shutdown    TCP: close the sending half
    reset       TCP: close with zero linger
    close       with unread data, this resets a connection too
    exit        close all sockets, as the end of a process does. A server may not have accepted yet
    remove      exit, and delete the pod and its object

A step that cannot apply is skipped. After the last one, the ends that remain read everything and close.
"""

import dataclasses
import random
from collections.abc import Iterator

SIDES = ("client", "server")
# The numbers are weights.
TARGETS = {"pod": 45, "bound": 15, "service": 30, "closed": 4, "closed-service": 3, "empty-service": 3}
ACTIONS = {
    "tcp": {"write": 10, "burst": 1, "read": 6, "pause": 3, "flush": 3, "shutdown": 2, "probe": 1},
    "udp": {"write": 10, "burst": 2, "read": 7, "pause": 2},
}
ENDINGS = {"tcp": {"close": 10, "reset": 6, "exit": 3, "remove": 1}, "udp": {"close": 16, "exit": 3, "remove": 1}}
SIZES = {
    "tcp": {1: 15, 100: 35, 1500: 15, 16384: 15, 70000: 12, 400000: 7, 6 << 20: 1},
    "udp": {0: 5, 1: 10, 100: 40, 1200: 15, 1472: 15, 9000: 10, 65000: 5},
}
MAX_DATAGRAM = 65507


@dataclasses.dataclass(frozen=True)
class Step:
    side: str
    action: str
    amount: int = 0

    def __str__(self) -> str:
        return f"{self.side} {self.action}" + (f" {self.amount}" if self.amount or self.action == "write" else "")


@dataclasses.dataclass(frozen=True)
class Script:
    protocol: str
    family: int
    target: str
    steps: tuple[Step, ...]

    def __str__(self) -> str:
        return "; ".join([f"{self.protocol} ipv{self.family} {self.target}", *map(str, self.steps)])

    @property
    def has_server(self) -> bool:
        return self.target in ("pod", "bound", "service")

    @property
    def removed_sides(self) -> set[str]:
        return {step.side for step in self.steps if step.action == "remove"}

    def complexity(self) -> tuple[int, ...]:
        return len(self.steps), len(self.removed_sides), self.target != "pod", self.family, sum(step.amount for step in self.steps)

    def simplifications(self) -> Iterator[Script]:
        def spliced(start: int, count: int, *steps: Step) -> Script:
            return dataclasses.replace(self, steps=self.steps[:start] + steps + self.steps[start + count:])

        for index, step in enumerate(self.steps):
            for count in (1, 2, len(self.steps)):
                yield spliced(index, count)
            if step.amount > 1:
                for amount in (1, step.amount // 2):
                    yield spliced(index, 1, dataclasses.replace(step, amount=amount))
            if step.action == "remove":
                yield spliced(index, 1, Step(step.side, "exit"))
        if self.has_server and self.target != "pod":
            yield dataclasses.replace(self, target="pod")
        if self.family != 4:
            yield dataclasses.replace(self, family=4)


def parse(text: str) -> Script:
    head, *rest = (part.split() for part in text.strip("; ").split(";"))
    if len(head) != 3 or head[0] not in ACTIONS or head[1] not in ("ipv4", "ipv6") or head[2] not in TARGETS:
        raise ValueError(f"`{' '.join(head)}` is not a protocol, a family and a target, such as `tcp ipv4 pod`")
    protocol = head[0]
    steps = []
    for words in rest:
        known = len(words) in (2, 3) and words[0] in SIDES and words[1] in ACTIONS[protocol] | ENDINGS[protocol]
        if not known or not all(map(str.isdecimal, words[2:])):
            raise ValueError(f"`{' '.join(words)}` is not a {protocol.upper()} step")
        step = Step(words[0], words[1], *map(int, words[2:]))
        if protocol == "udp" and step.action == "write" and step.amount > MAX_DATAGRAM:
            raise ValueError(f"`{step}`: a datagram has at most {MAX_DATAGRAM} bytes")
        steps.append(step)
    return Script(protocol, int(head[1][-1]), head[2], tuple(steps))


def generate(seed: int) -> Script:
    """Both ends talk, one of them usually ends, and the other goes on."""
    rng = random.Random(seed)

    def pick(weights: dict[str, int]) -> str:
        return rng.choices([*weights], [*weights.values()])[0]

    def size() -> int:
        limit = rng.choices([*SIZES[protocol]], [*SIZES[protocol].values()])[0]
        return rng.choice((limit, rng.randint((limit + 1) // 2, limit)))

    def step(side: str) -> Step:
        action = pick(ACTIONS[protocol])
        amounts = {"write": size(), "read": rng.choice((0, 1, size())), "burst": rng.choice((3, 20, 200)), "pause": rng.choice((1, 10, 100))}
        return Step(side, action, amounts.get(action, 0))

    protocol = pick({"tcp": 3, "udp": 1})
    script = Script(protocol, rng.choice((4, 6)), pick(TARGETS), ())
    if protocol == "tcp" and not script.has_server:
        return script
    steps = [Step("client", "write", size())] if protocol == "udp" else []
    steps += [step(rng.choice(SIDES) if script.has_server else "client") for _ in range(rng.randint(0, 8))]
    if script.has_server and rng.random() < 0.85:
        first, second = rng.sample(SIDES, 2)
        ending = pick(ENDINGS[protocol])
        # Data is most at risk just before the end. It outlives a pod only if it is more than the reader's socket takes.
        if protocol == "tcp" and ending == "remove" and rng.random() < 0.6:
            steps += [Step(first, "write", rng.randint(1 << 20, 6 << 20)), Step(first, "flush")]
        elif rng.random() < 0.6:
            steps.append(Step(first, "write", size()))
        steps.append(Step(first, ending))
        steps += [step(second) for _ in range(rng.randint(0, 3))]
    return dataclasses.replace(script, steps=tuple(steps))
