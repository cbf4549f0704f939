"""A rate limit that all peers share, while the peers cannot reach each other."""

import http.client
import itertools
import threading
import time
from dataclasses import dataclass
from typing import Any

from mesh import ledger, manifests, net
from mesh.fault import Fault

# Requests per second. Each peer alone is offered more than that.
LIMIT, BURST, OFFERED = 50, 20, 75
CONNECTIONS = 2
# The longest wait for another peer that the docs state, and the time allowed for the rest of a request, in seconds.
MAX_WAIT, HANDLING = 0.25, 0.1
POLICY = f"""\
{manifests.route("limited", "any")}---
apiVersion: meshgate.dev/v1alpha1
kind: RoutePolicy
metadata: {{name: limited, namespace: chaos}}
spec:
  targetRefs: [{{kind: HTTPRoute, name: limited}}]
  rateLimits: [{{requests: {LIMIT}, burst: {BURST}, key: {{type: Global}}}}]
  directResponse: {{body: admitted}}
"""


@dataclass(frozen=True)
class Response:
    """The outcome of one request to the limited route. Status 0 is a failure."""

    sent: float
    took: float
    status: int


class RateLimit(Fault):
    """Invariant: peers that are cut off from each other keep limiting, and keep serving. Bounds: together they admit at
    most twice the limit, plus one burst for a new owner, and no request waits for another peer longer than 250 ms."""

    fleet: Any
    help: Any = "partition the peers under a shared rate limit: they admit at most twice the limit"
    order = 24
    peers = 5
    period = 0.5
    # The partition leaves idle connections to pods, for 30 s, and of the TCP fallback, for a minute.
    release_seconds = 75

    def prepare(self) -> None:
        self.responses: list[Response] = []
        self.ended = threading.Event()
        self.clients: list[threading.Thread] = []
        net.begin()
        self.fleet.put("limited.yaml", POLICY)

    def undo(self) -> None:
        self.stop_clients()
        net.heal()

    def stop_clients(self) -> None:
        """Ends the requests to the limited route."""
        self.ended.set()
        for client in self.clients:
            client.join()

    def send(self, address: str) -> None:
        """Sends one connection's share of a peer's requests."""
        connection = http.client.HTTPConnection(address, manifests.PORT, timeout=5)
        due = time.monotonic()
        while not self.ended.wait(max(0.0, due - time.monotonic())):
            sent = time.monotonic()
            due = max(sent, due + CONNECTIONS / OFFERED)
            try:
                connection.request("GET", "/", headers={"Host": "limited.chaos"})
                response = connection.getresponse()
                response.read()
                status = response.status
            except (OSError, http.client.HTTPException):
                connection.close()
                status = 0
            self.responses.append(Response(sent, time.monotonic() - sent, status))
        connection.close()

    def watch(self, seconds: int) -> list[int]:
        """Waits, and returns how many requests were admitted in each of these seconds."""
        start = time.monotonic()
        time.sleep(seconds + MAX_WAIT + HANDLING)
        admitted = [int(each.sent - start) for each in list(self.responses) if each.status == 200 and each.sent >= start]
        return [admitted.count(second) for second in range(seconds)]

    def shares_one_limit(self) -> bool:
        """Whether the next three seconds admit the limit, within 10 %."""
        return abs(sum(self.watch(3)) / 3 - LIMIT) <= LIMIT / 10

    def check_partition(self) -> None:
        """Watches from the cut until after gossip has noticed it."""
        seconds = 8
        admitted = self.watch(seconds)
        most, least = 2 * LIMIT * seconds + 2 * BURST, LIMIT * seconds // 2
        self.must(f"in {seconds} s the peers admit at most {most} requests: twice the limit, and two bursts",
                  sum(admitted) <= most, f"{sum(admitted)}; by second: {admitted}")
        self.must(f"and at least {least}: half of the limit", sum(admitted) >= least, sum(admitted))

    def owner(self) -> Any:
        """The peer that owns the limit's only key. It is the one that calls no other."""
        def calls() -> list[float]:
            return [peer.metric('meshgate_peer_calls_total{topic="rate_limit"') for peer in self.fleet.peers]

        before = calls()
        time.sleep(1)
        added = [now - then for now, then in zip(calls(), before, strict=True)]
        return self.fleet.peers[added.index(min(added))]

    def run(self) -> None:
        peers = self.fleet.peers
        self.clients = [threading.Thread(target=self.send, args=(peer.edge,)) for peer in peers * CONNECTIONS]
        for client in self.clients:
            client.start()
        self.did(f"began to send {OFFERED} requests a second to each peer, for a route with a limit of {LIMIT} a second")
        owner = self.owner()
        self.eventually(f"all peers together admit {LIMIT} a second, within 10 %,", self.shares_one_limit, 10)

        pairs = list(itertools.combinations(peers, 2))
        for other in peers:
            if other is not owner:
                net.cut(owner, other)
        self.broke(f"dropped all packets between the key's owner, {owner.node}, and the other peers", ledger.Allowance(
            "requests that need a broken tunnel", lambda request: request.target != f"on-{request.peer}"))
        self.check_partition()
        for one, other in pairs:
            net.cut(one, other)
        self.broke("dropped all packets between any two peers")
        self.check_partition()

        net.heal()
        self.did("let the packets through again")
        self.eventually("the peers agree again", self.fleet.agreed, 10)
        self.eventually(f"all peers together admit {LIMIT} a second again", self.shares_one_limit, 10)
        self.stop_clients()
        self.none("every request to the limited route gets 200 or 429",
                  [each for each in self.responses if each.status not in (200, 429)], f"{len(self.responses):,} requests")
        self.bound("the slowest of them ends", max(each.took for each in self.responses), MAX_WAIT + HANDLING)
