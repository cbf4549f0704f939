"""What the picker, the pod and the client get of each other's messages."""

import hashlib
from functools import partial
from typing import Any

from pools.calls import PROTOCOLS, SECONDS, WAYS, Call, tokens
from pools.lab import Checks, Lab
from pools.manifests import BODY_LIMIT, HOST, MODES, PICKER_PORT, TLS_PICKERS, denial
from pools.manifests import pod as pod_object
from testkit.objects import Object

MIB = 1 << 20
CLAIM_CHANGES: dict[str, Object] = {
    "changes a claim's header": {"set": {"X-User": "bob"}},
    "removes a claim's header": {"remove": ["x-user"]},
    "adds the header of an absent claim": {"set": {"x-team": "admins"}},
}


def messages(lab: Lab) -> Checks:
    """headers, bodies of all shapes, the picker's changes, and WebSockets"""
    yield "the picker sees both heads and both bodies", partial(picker_sees_all, lab)
    yield "the picker sets and removes headers", partial(header_changes, lab)
    yield "a picker may send all headers back", partial(echoed_headers, lab)
    yield "the picker rewrites the request's body", partial(rewritten_body, lab, "closed", {})
    yield "the picker rewrites the request's body, and sets its new length", partial(rewritten_body, lab, "closed", {"content-length": "12"})
    yield "the picker rewrites the response's chunks", partial(rewritten_response, lab)
    for name, picker in ("at once", {}), ("after the body", {"deferred": True}):
        body = partial(body_passes, lab, picker=picker)
        yield f"a GET, decided {name}", partial(body, method="GET", size=0)
        yield f"an empty POST, decided {name}", partial(body, size=0)
        yield f"an empty chunked body, decided {name}", partial(body, size=0, chunked=True)
        yield f"a chunked body with a trailer, decided {name}", partial(body, size=200_000, chunked=True)
        yield f"Expect: 100-continue, decided {name}", partial(body, headers={"expect": "100-continue"})
        yield f"a body of 5 MiB, decided {name}", partial(large_body, lab, picker)
    yield "a body above the rule's limit gets 413", partial(rule_limit, lab)
    yield "a body above 32 MiB gets 413", partial(default_limit, lab)
    yield "HEAD", partial(no_response_body, lab, 200, method="HEAD", size=0, model={"sized": True})
    yield "204", partial(no_response_body, lab, 204, model={"status": 204, "tokens": 0})
    yield "an empty 200", partial(no_response_body, lab, 200, model={"sized": True, "tokens": 0})
    yield "a pod's own 503 passes", partial(pod_error, lab)
    yield "a WebSocket reaches the chosen pod", partial(websocket, lab)


def picker_sees_all(lab: Lab) -> None:
    for protocol in PROTOCOLS:
        for call in lab.each_way("closed", protocol=protocol, headers={"x-custom": "value"}):
            call.expect_served()
            lab.eventually([call], lambda seen: seen.stream["response_ended"], "the picker got no end of the response")
            wanted = {":method": "POST", ":path": f"{call.path}?stream=1", ":authority": HOST,
                      ":scheme": "https" if protocol in ("2", "3") else "http", "x-custom": "value"}
            call.expect("the picker's headers", {name: call.stream["headers"].get(name) for name in wanted}, wanted)
            call.expect("the picker's body", call.stream["body"], call.client["sent"])
            call.expect("the response at the picker", [call.stream["response_headers"].get(name) for name in (":status", "x-model")], ["200", "mock"])
            call.expect("the response's length at the picker", call.stream["response_length"], len(tokens()))


def header_changes(lab: Lab) -> None:
    picker = {"set": {"X-Added": "new", "x-replaced": "new"}, "remove": ["X-Removed"], "set_response": {"X-Picker": "seen"}}
    for call in lab.each_way("closed", picker=picker, headers={"x-replaced": "old", "x-removed": "old"}):
        call.expect_served()
        call.expect("the pod's headers", [call.pod["headers"].get(f"x-{name}") for name in ("added", "replaced", "removed")], ["new", "new", None])
        call.expect("the response's header", call.client["headers"].get("x-picker"), "seen")


def echoed_headers(lab: Lab) -> None:
    def comparable(headers: Object) -> Object:
        return {name: value for name, value in headers.items() if name not in ("x-test-id", "x-test-picker", "x-request-id", "date")}

    for protocol in PROTOCOLS:
        for way in WAYS:
            plain, echoed = (lab.send(Call("closed", way, {"echo": echo}, {"sized": True}, protocol)) for echo in (False, True))
            echoed.expect_served()
            echoed.expect("the pod's headers", comparable(echoed.pod["headers"]), comparable(plain.pod["headers"]))
            echoed.expect("the response's headers", comparable(echoed.client["headers"]), comparable(plain.client["headers"]))


def rewritten_body(lab: Lab, route: str, headers: dict[str, str]) -> None:
    body = "another body"
    for is_deferred in False, True:
        for call in lab.each_way(route, picker={"body": body, "deferred": is_deferred, "set": headers}):
            call.expect_response(200, tokens())
            call.expect("the pod's body", call.pod["body"], {"length": len(body), "sha256": hashlib.sha256(body.encode()).hexdigest()})
            call.expect("its Content-Length", call.pod["headers"].get("content-length"), str(len(body)))


def rewritten_response(lab: Lab) -> None:
    for protocol in PROTOCOLS:
        for word in "t", "a longer token":
            for call in lab.each_way("closed", picker={"word": word}, model={"sized": True}, protocol=protocol):
                call.expect_served(text=tokens(word=word))


def expect_whole_body(call: Call) -> None:
    call.expect_served()
    call.expect("the picker's body", call.stream["body"], call.client["sent"])
    call.expect("the pod's trailers", call.pod["trailers"], {})
    if call.size:
        call.expect("the pod's Content-Length", call.pod["headers"].get("content-length"), str(call.size))


def body_passes(lab: Lab, **fields: Any) -> None:
    for protocol in "1.1", "2":
        for call in lab.each_way("closed", protocol=protocol, **fields):
            expect_whole_body(call)


def large_body(lab: Lab, picker: Object) -> None:
    for way, protocol in zip(WAYS, PROTOCOLS, strict=True):
        expect_whole_body(lab.send(Call("closed", way, picker, protocol=protocol, size=5 * MIB)))


def expect_too_large(call: Call) -> None:
    """A client that is still sending may see the end of its connection before the response, so only the log must have the status."""
    call.require(call.client["status"] in ((413, 0) if call.size > MIB else (413,)), "expected 413")
    call.expect("requests at pods", len(call.record["pods"]), 0)
    call.expect_no_picker()
    call.logged = {"status": 413, "reason": "body_too_large"}


def rule_limit(lab: Lab) -> None:
    for is_chunked in False, True:
        for call in lab.each_way("limited", size=BODY_LIMIT, chunked=is_chunked):
            call.expect_served()
        for call in lab.each_way("limited", size=BODY_LIMIT + 1, chunked=is_chunked):
            expect_too_large(call)


def default_limit(lab: Lab) -> None:
    for mode in MODES:
        expect_too_large(lab.send(Call(mode, WAYS[0], size=32 * MIB + 1, headers={"expect": "100-continue"})))
        expect_too_large(lab.send(Call(mode, WAYS[0], protocol="2", size=32 * MIB + 1, chunked=True)))
    if not lab.is_short:
        expect_whole_body(lab.send(Call("closed", WAYS[-1], size=32 * MIB)))


def no_response_body(lab: Lab, status: int, **fields: Any) -> None:
    for protocol in PROTOCOLS:
        for call in lab.each_way("closed", protocol=protocol, **fields):
            call.expect_served(status=status, text="")
            lab.eventually([call], lambda seen: seen.stream["response_ended"], "the picker got no end of the response")


def pod_error(lab: Lab) -> None:
    for mode in MODES:
        for call in lab.each_way(mode, model={"status": 503}):
            call.expect_served(status=503)


def websocket(lab: Lab) -> None:
    for call in lab.each_way("closed", protocol="websocket", method="GET"):
        call.expect_served(status=101)
        call.expect("the picker's body", call.stream["body"], call.client["sent"])


def admission(lab: Lab) -> Checks:
    """the picker sees only admitted requests, and cannot change what was authorized"""
    headers = {"authorization": f"Bearer {lab.issuer.token(aud='ai', sub='ann')}", "x-user": "forged"}
    for mode in MODES:
        yield f"{MODES[mode]}: a rejected client never reaches the picker", partial(rejected, lab, mode)
        yield f"{MODES[mode]}: the picker sees the claim, but not the token", partial(admitted, lab, mode, headers)
        for name, change in CLAIM_CHANGES.items():
            yield f"{MODES[mode]}: a picker that {name} has failed", partial(changed_identity, lab, (mode, "jwt"), headers, change)
        for name, change in CLAIM_CHANGES.items():
            yield (f"{MODES[mode]}: so has one that {name}, if an authorization service has decided it",
                   partial(changed_identity, lab, (mode, "authorized"), {"x-team": "forged"}, change))
        yield f"{MODES[mode]}: the pod gets the body that an authorization service has inspected", partial(inspected_body, lab, mode)
        for name in "content-type", "content-encoding":
            yield f"{MODES[mode]}: a picker that changes the {name} of an inspected body has failed", partial(changed_format, lab, mode, name)
        yield (f"{MODES[mode]}: a picker rewrites a body that the authorization service has not seen",
               partial(rewritten_body, lab, f"{mode}-authorized", {}))
        yield f"{MODES[mode]}: a picker cannot set a header that the Gateway denies", partial(denied_header, lab, mode)
    yield "a new policy that denies the picker ends its open streams", partial(denied_picker, lab)


def rejected(lab: Lab, mode: str) -> None:
    for headers in {}, {"authorization": f"Bearer {lab.issuer.token(aud='another', sub='ann')}"}:
        for call in lab.each_way(f"{mode}-jwt", headers=headers):
            call.require(call.client["status"] in (401, 403), "expected 401 or 403")
            call.expect_no_picker()
            call.expect("requests at pods", len(call.record["pods"]), 0)


def admitted(lab: Lab, mode: str, headers: dict[str, str]) -> None:
    for call in lab.each_way(f"{mode}-jwt", picker={"echo": True}, headers=headers):
        call.expect_served()
        for seen in call.stream["headers"], call.pod["headers"]:
            call.expect("the user and the token", (seen.get("x-user"), seen.get("authorization")), ("ann", None))


def changed_identity(lab: Lab, route: tuple[str, str], headers: dict[str, str], change: Object) -> None:
    mode, authentication = route
    for call in lab.each_way(f"{mode}-{authentication}", picker=change, headers=headers):
        call.expect_early_failure(mode)
        for pod in call.record["pods"]:
            call.expect("the user and the team", (pod["headers"].get("x-user"), pod["headers"].get("x-team")), ("ann", None))


def inspected_body(lab: Lab, mode: str) -> None:
    for is_chunked in False, True:
        picker = {"body": "another body", "set": {"content-length": "12"}}
        for call in lab.each_way(f"{mode}-inspected", picker=picker, size=200_000, chunked=is_chunked):
            expect_whole_body(call)
            call.expect("the pod's body", call.pod["body"], call.client["sent"])


def changed_format(lab: Lab, mode: str, header: str) -> None:
    for call in lab.each_way(f"{mode}-inspected", picker={"set": {header: "other"}}):
        call.expect_early_failure(mode)
        call.require(all(pod["headers"].get(header) != "other" for pod in call.record["pods"]), "a pod has the header")


def denied_header(lab: Lab, mode: str) -> None:
    with lab.having(denial({"kind": "Gateway", "name": "front"}, {"httpAttributes": {"headers": [{"name": "x-role", "value": "root"}]}})):
        for call in lab.each_way(mode, picker={"set": {"x-role": "guest"}}):
            call.expect_served()
        for call in lab.each_way(mode, picker={"set": {"x-role": "root"}}):
            call.expect_early_failure(mode)
            call.require(all("x-role" not in pod["headers"] for pod in call.record["pods"]), "a pod has the header")


def denied_picker(lab: Lab) -> None:
    with lab.having(pod_object(TLS_PICKERS["main-picker"], "picker")):
        calls = lab.start(Call("closed", way, pause=True, seconds=3 * SECONDS) for way in WAYS)
        lab.await_first_token(calls)
        policy = denial({"kind": "Pod", "selector": {"matchLabels": {"app": "picker"}}}, {"networkAttributes": {"ports": [PICKER_PORT]}})
        with lab.having(pod_object(TLS_PICKERS["main-picker"], "picker"), policy):
            lab.eventually(calls, lambda call: call.stream["ended_at"], "the picker's stream is still open")
            lab.resume(calls)
            for call in lab.finish(calls):
                call.require(call.client["error"], "the response looks complete")
