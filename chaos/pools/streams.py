"""Responses that last: their tokens, their clients' departure, and many of them at once."""

import statistics
from functools import partial
from typing import Any

from pools.calls import PROTOCOLS, SECONDS, WAYS, Call, Way, tokens
from pools.lab import Checks, Lab
from pools.manifests import NODES, TLS_PICKERS, node_of
from testkit import Failure, polling

CANCEL_SECONDS = 1
# A loaded machine can delay one cancellation, but not all of these.
CANCEL_ATTEMPTS = 3
# Far more than all buffers between a pod and a client that does not read.
MAX_UNREAD_BYTES = 128 << 20
LONG_CALL_SECONDS = 6 * SECONDS
DELAY_TARGET_MS = 2


def streams(lab: Lab) -> Checks:
    """tokens in lockstep, clients that leave, and clients that do not read"""
    for protocol in PROTOCOLS:
        yield f"HTTP/{protocol}: each token arrives before the next is sent", partial(lockstep, lab, protocol)
    for protocol in "1.1", "2", "3":
        leaves = partial(client_leaves, lab, protocol=protocol)
        yield f"HTTP/{protocol}: a client leaves while the picker decides", partial(leaves_picker, lab, protocol)
        yield f"HTTP/{protocol}: a client leaves before the head", partial(leaves, leave="pod", model={"hold": "forever"})
        yield f"HTTP/{protocol}: a client leaves between two tokens", partial(leaves, leave="token", model={"tokens": 1, "endless": True})
    for node in NODES:
        yield f"clients of node {node} that do not read stall no other stream", partial(unread, lab, [way for way in WAYS if way.node == node])


def lockstep(lab: Lab, protocol: str) -> None:
    for route in "closed", "h2c":
        for call in lab.each_way(route, model={"tokens": 20}, protocol=protocol):
            call.expect_served(text=tokens(20))


def leaves_picker(lab: Lab, protocol: str) -> None:
    for call in lab.each_way("open", picker={"fault": "stall", "stage": "request-headers"}, protocol=protocol, leave="picker"):
        lab.eventually([call], lambda seen: seen.stream["ended_at"], "the picker's stream was not cancelled")
        call.expect("requests at pods", len(call.record["pods"]), 0)


def client_leaves(lab: Lab, **fields: Any) -> None:
    def is_prompt(call: Call) -> bool:
        call.require(call.client["left_at"], "the call ended before its client could leave")
        lab.expect_cancelled(call)
        lab.eventually([call], lambda _: call.stream["ended_at"], "the picker's stream was not cancelled")
        return max(call.pod["cancelled_at"], call.stream["ended_at"]) - call.client["left_at"] < CANCEL_SECONDS

    for route in "closed", "open", "h2c":
        for way in WAYS:
            if not any(is_prompt(lab.send(Call(route, way, **fields))) for _ in range(CANCEL_ATTEMPTS)):
                raise lab.calls[-1].failure(f"the cancellation took more than {CANCEL_SECONDS} s, {CANCEL_ATTEMPTS} times")


def unread(lab: Lab, ways: list[Way]) -> None:
    """The other calls share the picker, the tunnel and the HTTP/2 connection with the stalled ones."""
    protocols = ("1.1", "2") * (1 if lab.is_short else 4)
    stalled = lab.start(Call("closed", way, model={"tokens": 1, "flood": True}, protocol=protocol, pause=True, seconds=LONG_CALL_SECONDS)
                        for way in ways for protocol in protocols)
    history: list[list[int]] = []

    def have_stalled() -> bool:
        history.append([call.pod["flooded"] for call in lab.refresh(stalled)])
        if max(history[-1]) > MAX_UNREAD_BYTES:
            raise Failure(f"a pod has sent {max(history[-1])} bytes to a client that does not read")
        return history[-3:] == history[-1:] * 3

    try:
        lab.eventually(stalled, lambda call: call.record["pods"] and call.pod["flooded"], "the pod sent no data")
        if not polling.poll(have_stalled, 2 * SECONDS, interval=0.2):
            raise Failure(f"the pods keep sending to clients that do not read: {history[-1]} bytes")
        for call in lab.run(Call("closed", way, protocol=protocol, size=200_000) for way in ways for protocol in ("1.1", "2", "3")):
            call.expect_served()
    finally:
        lab.resume(stalled)
    for call in lab.finish(stalled):
        call.expect_response(200)
        call.expect("the response's length", call.client["length"], len(tokens(1)) + call.pod["flooded"])


def crowd(lab: Lab) -> Checks:
    """1,000 open streams through one picker, and 1,500 without --short"""
    # The larger number exceeds the 1,024 requests that an ordinary endpoint takes from a peer.
    count = 1000 if lab.is_short else 1500
    # The last node calls the picker through the tunnel.
    for node in NODES[-1:] if lab.is_short else NODES:
        yield f"{count:,} open streams from node {node} through one picker", partial(open_streams, lab, node, count)


def open_streams(lab: Lab, node: int, count: int) -> None:
    kinds = [(way, protocol) for way in WAYS if way.node == node for protocol in ("1.1", "2")]
    calls: list[Call] = []
    try:
        while len(calls) < count:
            batch = lab.start(Call("closed", way, protocol=protocol, pause=True, seconds=LONG_CALL_SECONDS) for way, protocol in kinds * 25)
            calls += batch
            lab.await_first_token(batch)
        for call in lab.refresh(calls):
            call.require(not call.client["done"] and not call.stream["ended_at"], "a stream has ended early")
        lab.send(Call("closed", kinds[0][0])).expect_served()
    finally:
        lab.resume(calls)
    for call in lab.finish(calls):
        call.expect_served()


def delay(lab: Lab) -> Checks:
    """prints the time that a picker's exchange adds to the first token, and never fails"""
    for way in WAYS:
        added = added_milliseconds(lab, way)
        picker = "local" if node_of(TLS_PICKERS["main-picker"]) == way.node else "tunnel"
        figure = "a call has failed" if added is None else f"{added:.2f} ms added to the first token (target: {DELAY_TARGET_MS} ms)"
        print(f"      picker {picker:6}  pod {way.via:6}  {figure}", flush=True)
    yield from ()


def added_milliseconds(lab: Lab, way: Way) -> float | None:
    """The median with a picker, less the time in its handlers, minus the median to the same pod without a picker.

    The picker's gRPC library and TLS count as meshgate's time.
    """
    unpicked = f"unpicked-{node_of(way.pod)}"
    times: dict[str, list[float]] = {"closed": [], unpicked: []}
    for route in [*times] * (50 if lab.is_short else 1000):
        call = lab.send(Call(route, way, model={"tokens": 1}))
        if call.client["status"] != 200 or call.client["error"]:
            return None
        own = sum(stream["own_seconds"] for stream in call.record["pickers"])
        times[route].append(call.client["first_token_at"] - call.client["began_at"] - own)
    return 1000 * (statistics.median(times["closed"]) - statistics.median(times[unpicked]))
