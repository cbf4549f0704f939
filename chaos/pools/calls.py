"""A call for conformance/go/mock-inference to make, and the expectations about its record. That program defines the scripts."""

from __future__ import annotations

import itertools
import json
from dataclasses import dataclass, field

from pools.manifests import HTTP_PORT, HTTPS_PORT, NODES, PODS, node_of
from testkit import Failure
from testkit.objects import Object
from testkit.peers import gateway_address

# The limit of every wait. Only a failing check reaches it.
SECONDS = 20
TOKENS = 3
PROTOCOLS = ("1.0", "1.1", "2", "3")
NUMBERS = itertools.count()
DESTINATION = "x-gateway-destination-endpoint"


def tokens(count: int = TOKENS, word: str = "token") -> str:
    return "".join(f"{word} {index}\n" for index in range(count))


@dataclass(frozen=True)
class Way:
    """The node whose gateway the client calls, and the pod that the picker names."""

    node: int
    pod: str

    @property
    def via(self) -> str:
        return "local" if node_of(self.pod) == self.node else "tunnel"


# The four combinations of a pod and a picker that are local or behind the tunnel.
WAYS = [Way(node, pod) for node in NODES for pod in PODS]


@dataclass
class Call:
    route: str
    way: Way
    picker: Object = field(default_factory=dict)
    model: Object = field(default_factory=dict)
    protocol: str = "1.1"
    method: str = "POST"
    headers: dict[str, str] = field(default_factory=dict)
    size: int = 200
    chunked: bool = False
    leave: str = ""
    pause: bool = False
    seconds: float = SECONDS
    id: str = field(default_factory=lambda: str(next(NUMBERS)))
    # What the access log must say. The last checks compare it.
    logged: Object = field(default_factory=dict)
    record: Object = field(default_factory=dict)

    @property
    def path(self) -> str:
        return f"/{self.route}/{self.id}"

    @property
    def client(self) -> Object:
        return self.record["client"]

    @property
    def pod(self) -> Object:
        self.expect("requests at pods", len(self.record["pods"]), 1)
        return self.record["pods"][0]

    @property
    def stream(self) -> Object:
        """What the picker has seen."""
        self.expect("streams at pickers", len(self.record["pickers"]), 1)
        return self.record["pickers"][0]

    def order(self) -> Object:
        """The input of the program's client."""
        scheme = {"2": "https", "3": "https", "websocket": "ws"}.get(self.protocol, "http")
        scripts = {"x-test-picker": {"endpoints": [self.way.pod]} | self.picker, "x-test-model": {"tokens": TOKENS} | self.model}
        return {
            "url": f"{scheme}://{gateway_address(self.way.node)}:{HTTPS_PORT if scheme == 'https' else HTTP_PORT}{self.path}?stream=1",
            "headers": {name: json.dumps(script) for name, script in scripts.items()} | self.headers,
            **{name: getattr(self, name) for name in ("id", "protocol", "method", "size", "chunked", "leave", "pause", "seconds")},
        }

    def failure(self, problem: str) -> Failure:
        seen = {name: self.client[name] for name in ("status", "text", "error")} if self.record else {}
        return Failure(f"{problem}\n      {self.method} {self.path} over HTTP {self.protocol} to node {self.way.node}, for {self.way.pod},"
                       f" with picker {self.picker} and model {self.model}\n      the client saw {str(seen)[:400]}")

    def require(self, holds: object, problem: str) -> None:
        if not holds:
            raise self.failure(problem)

    def expect(self, what: str, found: object, wanted: object) -> None:
        self.require(found == wanted, f"{what}: expected {wanted!r}, found {found!r}")

    def expect_response(self, status: int, text: str | None = None) -> None:
        self.expect("the status and error", (self.client["status"], self.client["error"]), (status, ""))
        if text is not None:
            self.expect("the response", self.client["text"], text)

    def expect_served(self, by: list[str] | None = None, status: int = 200, text: str = tokens()) -> None:
        """The way's pod, or one of `by`, got the client's body once, and the client got all of its response."""
        self.expect_response(status, text)
        self.require(self.pod["address"] in (by or [self.way.pod]), f"the request went to {self.pod['address']}")
        self.expect("the pod's body", self.pod["body"], self.client["sent"])
        self.expect("the pod's destination headers", [name for name in self.pod["headers"] if name.startswith(DESTINATION)], [])

    def expect_balanced(self) -> None:
        """Any member got the request, without the header that the failing pickers set."""
        self.expect_served(PODS)
        self.expect("the picker's header at the pod", self.pod["headers"].get("x-picked"), None)

    def expect_refused(self, status: int, reason: str) -> None:
        """The gateway responded, and no pod got the request."""
        self.expect_response(status)
        self.expect("requests at pods", len(self.record["pods"]), 0)
        self.logged["reason"] = reason

    def expect_early_failure(self, mode: str) -> None:
        """The picker failed before a pod had the request."""
        if mode == "open":
            self.expect_balanced()
        else:
            self.expect_refused(503, "picker_unavailable")

    def expect_broken(self) -> None:
        """The response began, and the gateway broke it in a way that the client noticed."""
        self.expect("the status", self.client["status"], 200)
        self.require(self.client["error"], "a broken response looked complete")
        self.require(not self.client["timed_out"], "a broken response stayed open")
        self.require(tokens().startswith(self.client["text"]), "the response has something other than the pod's tokens")

    def expect_no_picker(self) -> None:
        self.expect("streams at pickers", len(self.record["pickers"]), 0)
