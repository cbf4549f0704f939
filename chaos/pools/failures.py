"""Every way in which a picker can fail, at every stage and in both failure modes."""

from functools import partial

from pools.calls import DESTINATION, PROTOCOLS, SECONDS, WAYS, Call, tokens
from pools.lab import Checks, Lab
from pools.manifests import HOST, MODES, NON_MEMBERS, RIGHT_POD, TIMEOUT_SECONDS
from testkit.objects import Object

DEFAULT_SILENCE_SECONDS = 60
# The changes of a picker that fails later. With FailOpen, they must not reach the pod.
MARK = {"x-picked": "yes"}
UNREACHABLE = {"dead": "refuses connections", "empty": "has no endpoints", "missing": "has no Service", "misnamed": "fails its BackendTLSPolicy"}
FAULTS = {"abort": "aborts its stream", "die": "dies", "misorder": "sends a reply out of order", "end": "ends its stream with OK"}
EARLY_STAGES = {"request-headers": "before its decision", "request-body": "within the request's body"}
WAITING_STAGES = {"pod-works": "while the pod works", "response-headers": "at the response's head"}
FORBIDDEN = {
    ":method": "DELETE", ":path": "/admin", ":authority": "other.example", ":scheme": "https", "Host": "other.example",
    "transfer-encoding": "chunked", "connection": "upgrade", "upgrade": "websocket", "X-Forwarded-For": "192.0.2.1",
    "x-forwarded-host": "other.example", "client-cert": ":AA==:", "x-meshgate-test": "forged",
}


def failures(lab: Lab) -> Checks:
    """pickers that are down or wrong, die, or respond themselves, with FailClose and FailOpen"""
    yield "the default is FailClose", partial(unreachable, lab, "default-mode", "closed")
    yield "a picker's Service lacks its port", partial(unreachable, lab, "wrong-port", "closed")
    for mode, title in MODES.items():
        yield from ((f"{title}: {name}", check) for name, check in failures_in_mode(lab, mode))


def failures_in_mode(lab: Lab, mode: str) -> Checks:
    for state, name in UNREACHABLE.items():
        yield f"the picker {name}", partial(unreachable, lab, f"{mode}-{state}", mode)
    for name, endpoints in {"nothing": [], "no address": ["model-1"], "another pool's member": [RIGHT_POD],
                            **{name: [endpoint] for name, endpoint in NON_MEMBERS.items()}}.items():
        yield f"the picker names {name}", partial(names_no_member, lab, mode, endpoints)
    yield "the picker changes a header that it must not", partial(forbidden_changes, lab, mode)
    for fault, name in FAULTS.items():
        for stage, moment in EARLY_STAGES.items():
            yield f"the picker {name} {moment}", partial(fails_early, lab, mode, {"fault": fault, "stage": stage})
        for stage, moment in WAITING_STAGES.items():
            yield f"the picker {name} {moment}", partial(fails_before_head, lab, mode, fault, stage)
        yield f"the picker {name} within the response", partial(fails_in_response, lab, mode, fault)
    for stage, moment in (EARLY_STAGES | WAITING_STAGES).items():
        yield f"the picker responds {moment}", partial(responds, lab, mode, stage)
    yield "the picker responds within the response", partial(fails_in_response, lab, mode, "respond")
    yield "the pod dies within the response", partial(pod_dies, lab, mode)


def unreachable(lab: Lab, route: str, mode: str) -> None:
    for call in lab.run(Call(route, way) for way in WAYS):
        call.expect_early_failure(mode)
        call.expect_no_picker()


def fails_early(lab: Lab, mode: str, picker: Object) -> None:
    for call in lab.each_way(mode, picker={"set": MARK} | picker, size=100_000):
        call.expect_early_failure(mode)
        call.require(call.record["pickers"], "the picker was not called")


def names_no_member(lab: Lab, mode: str, endpoints: list[str]) -> None:
    fails_early(lab, mode, {"endpoints": endpoints, "body": "another body", "deferred": True})
    if endpoints:
        fails_early(lab, mode, {"endpoints": [], "set": MARK | {DESTINATION: ",".join(endpoints)}})


def forbidden_changes(lab: Lab, mode: str) -> None:
    changes: list[Object] = [{"set": MARK | {name: value}} for name, value in FORBIDDEN.items()]
    for change in [*changes, {"set": MARK, "remove": ["x-forwarded-for"]}]:
        for call in lab.each_way(mode, picker=change):
            call.expect_early_failure(mode)
            for pod in call.record["pods"]:
                call.expect("the pod's request", (pod["method"], pod["host"], pod["path"]), ("POST", HOST, f"{call.path}?stream=1"))
                call.expect("forged headers", [name for name, value in FORBIDDEN.items() if pod["headers"].get(name.lower()) == value], [])


def fails_before_head(lab: Lab, mode: str, fault: str, stage: str) -> None:
    goes_on = mode == "open" or fault == "end"
    model = {"hold": "fault" if goes_on else "forever"} if stage == "pod-works" else {}
    for call in lab.each_way(mode, picker={"fault": fault, "stage": stage}, model=model):
        if goes_on:
            call.expect_served()
        else:
            call.expect_response(503)
            call.logged["reason"] = "picker_broken"
            lab.expect_cancelled(call)


def fails_in_response(lab: Lab, mode: str, fault: str) -> None:
    for protocol in PROTOCOLS:
        for call in lab.each_way(mode, picker={"fault": fault, "stage": "response-body"}, protocol=protocol):
            call.expect_broken()
            call.expect("the response", call.client["text"], tokens(1))
            if fault != "respond":
                call.logged["reason"] = "picker_broken"
            lab.expect_cancelled(call)


def responds(lab: Lab, mode: str, stage: str) -> None:
    model = {"hold": "forever"} if stage == "pod-works" else {}
    for call in lab.each_way(mode, picker={"fault": "respond", "stage": stage}, model=model):
        call.expect_response(429, "from the picker")
        call.expect("Retry-After", call.client["headers"].get("retry-after"), "7")
        call.logged["reason"] = "picker_response"
        if stage in EARLY_STAGES:
            call.expect("requests at pods", len(call.record["pods"]), 0)
        else:
            lab.expect_cancelled(call)


def pod_dies(lab: Lab, mode: str) -> None:
    for protocol in PROTOCOLS:
        for call in lab.each_way(mode, model={"abort": True}, protocol=protocol):
            call.expect_broken()


def silence(lab: Lab) -> Checks:
    """pickers that stall, with FailClose and FailOpen"""
    def stall(route: str, stage: str, seconds: float = SECONDS) -> list[Call]:
        picker = {"fault": "stall", "stage": stage, "set": MARK}
        return lab.start(Call(route, way, picker, protocol=protocol, seconds=seconds) for way in WAYS for protocol in PROTOCOLS)

    # All calls start before the first check, so that they wait at the same time.
    checks = []
    for mode, title in MODES.items():
        limit = TIMEOUT_SECONDS / 2 if mode == "open" else TIMEOUT_SECONDS
        for stage, moment in EARLY_STAGES.items():
            checks.append((f"{title}: the picker stalls {moment}", partial(stalls_early, lab, mode, stall(f"{mode}-timed", stage), limit)))
        checks.append((f"{title}: the picker stalls at the response's head",
                       partial(stalls_at_head, lab, mode, stall(f"{mode}-timed", "response-headers"))))
        checks.append((f"{title}: the picker stalls within the response", partial(stalls_in_response, lab, stall(f"{mode}-timed", "response-body"))))
        if not lab.is_short:
            calls = stall(mode, "request-headers", DEFAULT_SILENCE_SECONDS + SECONDS)
            checks.append((f"{title}: the picker stalls, and the rule has no timeout", partial(stalls_early, lab, mode, calls, DEFAULT_SILENCE_SECONDS)))
    yield from checks


def stalls_early(lab: Lab, mode: str, calls: list[Call], limit: float) -> None:
    for call in lab.finish(calls):
        call.expect_early_failure(mode)
        waited = call.client["ended_at"] - call.client["began_at"]
        call.require(waited > 0.9 * limit, f"the gateway waited for {waited:.1f} s, and not for {limit} s")


def stalls_at_head(lab: Lab, mode: str, calls: list[Call]) -> None:
    """The picker's silence and the rule's timeout can end together, so either may decide."""
    for call in lab.finish(calls):
        if mode == "open" and call.client["status"] == 200:
            call.expect_served()
        else:
            call.require(call.client["status"] in (503, 504), "expected 503 or 504")
            lab.expect_cancelled(call)


def stalls_in_response(lab: Lab, calls: list[Call]) -> None:
    for call in lab.finish(calls):
        call.expect_broken()
        lab.expect_cancelled(call)
