"""Compares the transcript of a way with the direct one."""

import dataclasses
from collections.abc import Iterator

from inpod.real_clients.script import CANCELLED, DEADLINE_EXCEEDED, Call
from inpod.real_clients.session import Transcript
from testkit.objects import Object


@dataclasses.dataclass(frozen=True)
class Difference:
    # The report groups differences by it.
    kind: str
    details: str = ""


def fields(call: Call, result: Object) -> Object:
    """The values to compare, by name.

    When a client abandons a call, its own timer races with the pod's, and it makes up a reason with addresses and durations.
    Two direct runs differ in the reason and trailers of such a call.
    """
    found = {name: result.get(name) for name in ("status", "messages", "digest")}
    # At a deadline, the pod resets the stream. Also on a direct connection, grpcio may see the reset before its own timer.
    # It also replaces the status if it sends a message just after its timer has ended the call.
    is_late_send = result.get("reason") == "Internal error from Core"
    if (found["status"] == CANCELLED or is_late_send) and result.get("is_past_deadline"):
        found["status"] = DEADLINE_EXCEEDED
    if not call.is_abandoned:
        found["reason"] = result["reason"]
        found |= {f"trailer {name}": values for name, values in result.get("trailers", {}).items()}
    return found


def differences(transcript: Transcript, direct: Transcript) -> Iterator[Difference]:
    """Every run must also do what the script says, so a test that fails alike on all ways does not pass."""
    reference = dict(direct.results)
    for position, result in transcript.results:
        call = position.call
        seen = fields(call, result)
        expected = fields(call, reference.get(position, result)) | call.expected
        if seen["status"] != expected["status"]:
            yield Difference(f"wrong status {seen['status']}",
                             f"stage {position.stage}, {call}: expected {call.expected}, got {seen['messages']} messages and {result['reason']!r}")
            continue
        for name in expected | seen:
            if seen.get(name) != expected.get(name):
                yield Difference(f"different {name}",
                                 f"stage {position.stage}, {call}: expected {expected.get(name)!r:.200}, got {seen.get(name)!r:.200}")
    if hung := transcript.hung:
        yield Difference("calls hang", f"stage {hung[0].stage}, {hung[0].call}: {len(hung)} made no progress")
    if cut := transcript.cut:
        yield Difference("calls end early at the pod", f"stage {cut[0].stage}, {cut[0].call}")
    if transcript.leftovers:
        yield Difference(transcript.leftovers)
