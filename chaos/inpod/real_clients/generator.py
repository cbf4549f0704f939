"""Makes a script from a seed. Consecutive seeds go through every client with every scene, and then through the transports."""

import dataclasses
import random
from collections.abc import Callable

from inpod.real_clients.script import CANCEL, CLOSE, HOLD, READ, Call, Event, Plan, Script, Stage, Step

CLIENTS = ("grpc-go", "grpcio", "grpc-java", "chromium")
# Around the sizes of HTTP/2's frames and windows, with gRPC's prefix of 5 bytes.
SIZES = (0, 1, 10, 100, 1000, 16_379, 16_380, 65_530, 65_536, 300_000)
LARGE_SIZES = (1_048_576, 3_000_000)
STREAM_BYTES = 600_000
REASONS = ("", "no", "100% wrong:\tcafé ☺")
# No call that can finish reaches this deadline.
DISTANT_DEADLINE = 3_600_000
# The shortest that grpc-go and grpc-java accept.
KEEPALIVE = 10_000
SUCCESS = {"fetch": 200, "events": 200, "websocket": 1000}
ERRORS = {"fetch": (400, 404, 413, 429, 500, 503), "events": (200,), "websocket": (1001, 1011, 4000)}
BROWSER_SHAPES = {"unary_unary": ["fetch"], "stream_unary": ["fetch"], "unary_stream": ["fetch", "events"], "stream_stream": ["websocket"]}


class Generator:
    def __init__(self, seed: int) -> None:
        self.dice = random.Random(seed)
        turn, client = divmod(seed, len(CLIENTS))
        cycle, scene = divmod(turn, len(SCENES))
        self.client = CLIENTS[client]
        self.is_browser = self.client == "chromium"
        transports = ("h3", "h2", "http/1.1") if self.is_browser else ("h2c", "h2")
        self.transport = transports[(cycle + scene + client) % len(transports)]
        self.backend = self.dice.choice(("http", "http", "h2c") if self.is_browser else ("grpc", "grpc-limited"))
        self.keepalive = 0
        self.scenes = [SCENES[scene], *self.dice.sample(SHORT_SCENES, self.dice.choice((0, 0, 1, 2)))]
        # How many calls a scene may keep open on one connection. With HTTP/1.1, Chromium has six sockets for a host.
        self.max_open = 4 if self.transport == "http/1.1" else 90

    def call(self, shape: str, steps: list[Step], plan: Plan, fails: bool = False, deadline: int = 0) -> Call:
        """`shape` is gRPC's, and a browser gets its counterpart."""
        if self.is_browser:
            shape = self.dice.choice(BROWSER_SHAPES[shape])
            steps = [step for step in steps if shape != "events" or step.action != "send"]
        status = self.dice.choice(ERRORS.get(shape, range(1, 17))) if fails else SUCCESS.get(shape, 0)
        plan = dataclasses.replace(plan, status=status)
        if not self.is_browser:
            plan = dataclasses.replace(plan, reason=self.dice.choice(REASONS) if fails else "", padding=self.dice.choice((0, 0, 0, 3000)))
        return Call(shape, tuple(steps), plan, deadline)

    def small_unary(self) -> Call:
        return self.call("unary_unary", [Step("send", 10), CLOSE], Plan(replies=1))

    def conversation(self, pause: Step) -> Call:
        """Exchanges a message before a pause, and one after it."""
        return self.call("stream_stream", [Step("send", 10), READ, pause, Step("send", 20), READ, CLOSE], Plan(collect=False, then="echo"))

    def watch(self) -> Call:
        """Gets one message from a pod that then stays silent, holds, and is cancelled."""
        return self.call("unary_stream", [Step("send"), CLOSE, READ, HOLD, CANCEL], Plan(replies=1, then="hang"))

    def open_stream(self) -> Call:
        # Chromium delays WebSockets that connect together.
        return self.watch() if self.is_browser or self.dice.random() < 0.3 else self.conversation(HOLD)

    def random_call(self) -> Call:
        size = self.dice.choice(SIZES)
        count = min(self.dice.choice((0, 1, 3, 20, 100)), STREAM_BYTES // max(size, 1))
        pause = self.dice.choice((0, 0, 1, 5))
        fails = self.dice.random() < 0.25
        send = [Step("send", size), *([Step("sleep", pause)] if pause else [])]
        one_reply = Plan(replies=0 if fails else 1, size=self.dice.choice(SIZES))
        echo = Plan(collect=False, replies=self.dice.choice((0, 2)), then="echo")
        shape, steps, plan = self.dice.choice([
            ("unary_unary", [Step("send", size)], one_reply),
            ("stream_unary", send * count, one_reply),
            ("unary_stream", [Step("send", 10)], Plan(replies=count, size=size, pause=pause)),
            ("stream_stream", send * count, echo),
            ("stream_stream", [*send, READ] * count, echo),
        ])
        return self.call(shape, [*steps, CLOSE], plan, fails, self.dice.choice((0, DISTANT_DEADLINE)))

    def mixture(self) -> list[Stage]:
        """Calls of every shape, size and status."""
        return [[self.random_call() for _ in range(self.dice.randint(1, 6))] for _ in range(self.dice.randint(1, 3))]

    def ticker(self) -> list[Stage]:
        """Small messages at a steady rate, which gRPC clients answer with pings."""
        pause = self.dice.choice((1, 2))
        plan = Plan(replies=4000 // pause, size=self.dice.randint(1, 40), pause=pause)
        return [[self.call("unary_stream", [Step("send"), CLOSE], plan)]]

    def bulk(self) -> list[Stage]:
        """Large messages, and a reader that pauses while other calls go on."""
        stalled = self.call("unary_stream", [Step("send"), CLOSE, READ, HOLD], Plan(replies=self.dice.choice((10, 50)), size=65_536))
        large = self.call("unary_unary", [Step("send", self.dice.choice(LARGE_SIZES)), CLOSE], Plan(replies=1, size=self.dice.choice(LARGE_SIZES)))
        return [[stalled], [large, self.small_unary()], Event.RELEASE]

    def refusals(self) -> list[Stage]:
        """Uploads that the pod refuses without reading them."""
        uploads = [[Step("send", size), CLOSE] for size in (10, 300_000, self.dice.choice(SIZES + LARGE_SIZES))]
        return [[self.call(self.dice.choice(("unary_unary", "stream_unary")), steps, Plan(collect=False), fails=True)] for steps in uploads]

    def bursts(self, call: Call) -> list[Stage]:
        size = self.dice.choice((10, 30, 90))
        return [[call] * size] * self.dice.choice((1, 360 // size))

    def cancellations(self) -> list[Stage]:
        """Calls that are cancelled just after their start, and streams that are cancelled while they are silent."""
        call = self.call("unary_unary", [Step("send", 10), CLOSE, Step("sleep", self.dice.choice((0, 0, 20))), CANCEL], Plan(then="hang"))
        return [*self.bursts(call), [self.watch()] * self.dice.randint(1, self.max_open), Event.RELEASE]

    def deadlines(self) -> list[Stage]:
        """Calls to a silent pod that reach their deadline, also while the client has more to send."""
        shape = self.dice.choice(("unary_unary", "unary_stream"))
        call = self.call(shape, [Step("send", 10), CLOSE], Plan(then="hang"), deadline=self.dice.choice((1, 20, 100)))
        stages = self.bursts(call)
        if not self.is_browser:
            stages.append([dataclasses.replace(call, shape="stream_stream", steps=(Step("send", 10),))])
        return stages

    def crowd(self) -> list[Stage]:
        """Hundreds of open streams, on several connections, to a pod that limits the streams of a connection."""
        if not self.is_browser:
            self.backend = "grpc-limited"
        # All streams together stay below the default of maxRequestsPerEndpoint.
        connections = range(3 if self.is_browser else self.dice.choice((3, 6, 11)))
        groups = [[dataclasses.replace(self.open_stream(), connection=number)] * self.max_open for number in connections]
        return [*groups, [self.small_unary()], Event.RELEASE]

    def multiplexing(self) -> list[Stage]:
        """Hundreds of open streams on one connection, to a pod that allows them."""
        if not self.is_browser:
            self.backend = "grpc"
        # Go's HTTP/2 server allows 250 streams.
        count = self.max_open if self.transport == "http/1.1" else self.dice.randint(101, 240 if self.is_browser else 400)
        return [[self.open_stream()] * count, [self.small_unary()], Event.RELEASE]

    def silence(self) -> list[Stage]:
        """Streams that are silent for longer than the time between keepalive pings."""
        self.keepalive = self.dice.choice((1000, KEEPALIVE)) if self.client == "grpcio" else KEEPALIVE
        if self.keepalive < KEEPALIVE:
            # By default, grpc-go closes a connection after a few pings without data.
            self.backend = "grpc-pinged"
        late = self.call("unary_stream", [Step("send"), CLOSE], Plan(replies=1, pause=KEEPALIVE + 1000))
        return [[self.conversation(Step("sleep", KEEPALIVE + 1000)), late]]

    def rollout(self) -> list[Stage]:
        """Streams that stay with a draining pod, and new calls that go to its successor."""
        flowing = self.call("unary_stream", [Step("send"), CLOSE, READ, HOLD], Plan(replies=100, pause=10))
        streams = [self.open_stream() for _ in range(self.dice.randint(1, self.max_open // 2))]
        return [[flowing, *streams], Event.ROLLOUT, *self.mixture(), Event.RELEASE]


Scene = Callable[[Generator], list[Stage]]
SHORT_SCENES: list[Scene] = [Generator.cancellations, Generator.mixture, Generator.deadlines, Generator.refusals]
SCENES: list[Scene] = [*SHORT_SCENES, Generator.bulk, Generator.ticker, Generator.rollout, Generator.crowd, Generator.silence,
                       Generator.multiplexing]


def generate(seed: int) -> Script:
    generator = Generator(seed)
    # Clients reconnect silently. A stream that is open throughout shows whether the connection was lost.
    plan = Plan(replies=1, then="hang", status=200)
    bystander = Call("events", (READ, HOLD, CANCEL), plan) if generator.is_browser else generator.conversation(HOLD)
    stages = [stage for scene in generator.scenes for stage in scene(generator)]
    probe = generator.small_unary()
    return Script(seed, generator.client, generator.transport, generator.backend, generator.keepalive,
                  [scene.__name__ for scene in generator.scenes], [[bystander], *stages, [probe], Event.RELEASE_ALL], probe)
