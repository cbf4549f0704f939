"""Accounts for every request of the load: either the fault allows it to fail, or it has to succeed."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Sequence

import transcript
from mesh.fleet import Peer
from mesh.load import NOTICED, Failure, Request

# Unexpected failures that are shown in full.
MAX_EXAMPLES = 5


@dataclasses.dataclass(frozen=True)
class Allowance:
    """Requests that a fault is expected to fail."""

    # Such as "requests sent to node-2 itself while it was down".
    requests: str
    covers: Callable[[Request], bool]


def reaches(request: Request, peer: Peer) -> bool:
    """Whether the request's Service has a pod on the peer's node."""
    return request.target in (f"on-{peer.number}", "any")


def outage(peer: Peer, state: str = "down", own: bool = True) -> list[Allowance]:
    """The cost of the peer's latest outage. Without `own`, the requests sent to the peer itself must succeed."""
    def affected(request: Request) -> bool:
        return peer.down_since is not None and request.in_hand(peer)

    def forwarded(request: Request) -> bool:
        return request.peer != peer.number and affected(request)

    direct = Allowance(f"requests sent to {peer.node} itself while it was {state}",
                       lambda request: request.peer == peer.number and affected(request))
    return [
        *([direct] if own else []),
        Allowance(f"requests that other peers had in flight to {peer.node} at the moment of the fault",
                  lambda request: forwarded(request) and request.start <= (peer.down_since or 0)),
        Allowance(f"POSTs (never retried) that other peers forward to {peer.node} in the {NOTICED:g} s after the fault",
                  forwarded),
    ]


def sent_to(peer: Peer, why: str) -> Allowance:
    """All requests that enter the mesh at the peer."""
    return Allowance(f"requests sent to {peer.node} itself, {why},", lambda request: request.peer == peer.number)


def forwarded_to(peer: Peer, method: str | None = None) -> Allowance:
    """All requests, or those of one method, that may need the peer to reach their pod."""
    return Allowance(f"{method or 'request'}s through other peers for a Service with a pod on {peer.node}",
                     lambda request: reaches(request, peer) and method in (None, request.method))


def across(one: Peer, other: Peer) -> Allowance:
    """All requests that may take the tunnel between two peers."""
    return Allowance(f"requests that need the broken tunnel between {one.node} and {other.node}",
                     lambda request: any(request.peer == near.number and reaches(request, far)
                                         for near, far in ((one, other), (other, one))))


def brief(failure: Failure) -> Failure:
    """Leaves out the explanation that follows a local reply's reason."""
    return dataclasses.replace(failure, reason=":".join(failure.reason.split(":")[:2]))


def summary(requests: Sequence[Request]) -> str:
    """How many failed, and how."""
    errors = [brief(request).reason.partition(" (")[0] for request in requests if isinstance(request, Failure)]
    return transcript.failed_of(errors, len(requests))


def report(requests: Sequence[Request], allowances: Sequence[Allowance]) -> str | None:
    """Prints the account. A request belongs to the first allowance that covers it.

    Returns the broken expectation if a request failed that had to succeed.
    """
    groups: dict[Allowance | None, list[Request]] = {key: [] for key in (*allowances, None)}
    for request in requests:
        groups[next((allowance for allowance in allowances if allowance.covers(request)), None)].append(request)
    if failed := sum(isinstance(request, Failure) for request in requests):
        transcript.line("saw", f"{failed:,} of {len(requests):,} requests failed in all; the next lines account for each")
    for allowance in allowances:
        if groups[allowance]:
            transcript.line("allowed", transcript.finding(f"{allowance.requests} may fail", summary(groups[allowance])))
    required = groups[None]
    unexpected = [brief(request) for request in required if isinstance(request, Failure)]
    rule = "all other requests succeed" if len(required) < len(requests) else "all requests succeed"
    text = "\n".join([transcript.finding(rule, summary(required)), *map(str, unexpected[:MAX_EXAMPLES])])
    transcript.line("FAIL" if unexpected else "held", text)
    return text if unexpected else None
