"""What an operator sees of pools and pickers."""

import json
from functools import partial

from pools import manifests
from pools.calls import SECONDS, WAYS, Call
from pools.lab import Checks, Lab
from pools.manifests import HOST, HTTP_PORT, MODES, NODES, NON_MEMBERS, PODS, SECOND_PORTS
from testkit import Failure, metrics, polling
from testkit.objects import Object
from testkit.peers import own_address

FAILURES = "meshgate_picker_failures_total"
DURATION = "meshgate_picker_duration_seconds"
MISSING_PICKER = "MG0113"
# For each cause: the suffixes of the route and the pool, and the picker's script.
CAUSES: dict[str, tuple[str, str, Object]] = {
    "unreachable": ("-dead", "-dead", {}),
    "timeout": ("-timed", "", {"fault": "stall", "stage": "request-headers"}),
    "invalid_reply": ("", "", {"fault": "misorder", "stage": "request-headers"}),
    "no_member": ("", "", {"endpoints": [*NON_MEMBERS.values()]}),
    "forbidden_change": ("", "", {"set": {":path": "/admin"}}),
    "broken": ("", "", {"fault": "abort", "stage": "response-body"}),
}


def backend(pool: str) -> str:
    return f'backend="ai/{pool}.inferencepool:8000"'


def picker_metrics(lab: Lab) -> Checks:
    """the picker's latency and failures"""
    yield "each decision is timed, and neither it nor a picker's response is a failure", partial(decisions, lab)
    yield "each failure is counted once, by backend and cause", partial(causes, lab)


def expect_growth(lab: Lab, calls: list[Call], wanted: dict[tuple[str, ...], int]) -> None:
    """Makes the calls. Each key is a metric's name with labels, and its value must be added on each node."""
    def read() -> dict[tuple[object, ...], float]:
        scraped = {node: metrics.scrape(own_address(node)) for node in NODES}
        return {(node, *series): metrics.total(scraped[node], *series) for node in NODES for series in wanted}

    def differences() -> list[str]:
        after = read()
        grown = {(node, series): after[node, *series] - before[node, *series] for node in NODES for series in wanted}
        return [f"{' '.join(series)} grew by {count:g} on node {node}, and not by {wanted[series]}"
                for (node, series), count in grown.items() if count != wanted[series]]

    before = read()
    lab.run(calls)
    if found := polling.remaining(differences, SECONDS / 4):
        raise Failure("\n      ".join(found))


def decisions(lab: Lab) -> None:
    calls = [Call(route, way) for way in WAYS for route in ("closed", "unpicked")]
    calls += [Call("open", way, {"fault": "respond", "stage": "request-headers"}) for way in WAYS]
    calls += [Call("open", way, {"fault": "end", "stage": "response-headers"}) for way in WAYS]
    calls += [Call("open", way, model={"hold": "forever"}, leave="pod") for way in WAYS]
    expect_growth(lab, calls, {(f"{DURATION}_count", backend("closed")): len(PODS), (f"{DURATION}_count", backend("unpicked")): 0, (FAILURES,): 0})
    if not lab.metric(NODES[0], f"{DURATION}_sum", backend("closed")):
        raise Failure("the decisions took no time")


def causes(lab: Lab) -> None:
    calls = [Call(mode + route, way, picker) for mode in MODES for route, _, picker in CAUSES.values() for way in WAYS]
    wanted: dict[tuple[str, ...], int] = {
        (FAILURES, backend(mode + pool), f'cause="{cause}"'): len(PODS) for mode in MODES for cause, (_, pool, _) in CAUSES.items()}
    expect_growth(lab, calls, wanted | {(FAILURES,): len(calls) // len(NODES)})


def meshctl(lab: Lab) -> Checks:
    """explain, describe, endpoints, diff and analyze"""
    def shows(words: list[object], *texts: str) -> None:
        expect_texts(lab.meshctl(*words), *texts)

    yield "explain shows the pool and its picker", partial(shows, ["explain", f"http://{HOST}:{HTTP_PORT}/ports"], "inferencepool/ai/ports", "main-picker")
    yield "describe shows a route's pool and its picker", partial(shows, ["describe", "httproute/ai/ports"], "inferencepool/ai/ports", "main-picker")
    yield "describe shows a pool's picker and failure mode", partial(shows, ["describe", "inferencepool/ai/open"], "main-picker", "FailOpen")
    yield "describe shows a pool's finding", partial(shows, ["describe", "inferencepool/ai/closed-missing"], MISSING_PICKER, "endpointPickerRef")
    yield "endpoints lists each pod and port of a pool", partial(shows, ["endpoints", "inferencepool/ai/ports"], "inferencepool/ai/ports", *PODS, *SECOND_PORTS)
    yield "endpoints lists a route's pool and its picker", partial(shows, ["endpoints", "--route", "httproute/ai/ports"], "inferencepool/ai/ports", "main-picker")
    yield "diff shows a pool's new picker", partial(diff, lab, manifests.pool("closed", "right-picker", "closed"), "main-picker", "right-picker")
    yield "diff shows a pool's new failure mode", partial(diff, lab, manifests.pool("closed", mode="open"), "FailOpen")
    yield "diff shows a route's new pool", partial(diff, lab, manifests.route("closed", {"right": 1}), "inferencepool/ai/right", "right-picker")
    yield "only the pools with a missing Service or port have the finding", partial(findings, lab)


def expect_texts(printed: str, *texts: str) -> None:
    if missing := [text for text in texts if text not in printed]:
        raise Failure(f"the output lacks {missing}:\n{printed}")


def diff(lab: Lab, changed: Object, *texts: str) -> None:
    after = [changed if (item["kind"], item["metadata"]) == (changed["kind"], changed["metadata"]) else item for item in lab.objects]
    file = lab.root / "after.json"
    file.write_text("\n".join(map(json.dumps, after)))
    expect_texts(lab.meshctl("diff", "live", file), "inferencepool/ai/closed", *texts)


def findings(lab: Lab) -> None:
    listed = json.loads(lab.meshctl("analyze", "-o", "json") or "{}").get("findings", [])
    found = [json.dumps(finding) for finding in listed if finding["code"] == MISSING_PICKER]
    pools = ["closed-missing", "open-missing", "wrong-port"]
    expect_texts("\n".join(found), *pools, "endpointPickerRef")
    if others := [finding for finding in found if not any(pool in finding for pool in pools)]:
        raise Failure(f"other objects have it too: {others}")
