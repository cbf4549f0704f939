"""Where requests go."""

from functools import partial

from pools.calls import DESTINATION, WAYS, Call, Way
from pools.lab import Checks, Lab
from pools.manifests import (HEALTHY, MODES, NODES, NON_MEMBERS, PLAIN_PICKER, PODS, REFUSING, RIGHT_POD, SECOND_PORTS, TLS_PICKERS, UNREADY,
                             node_of)
from testkit import Failure
from testkit.objects import Object

OWN_CHOICES: Object = {"by_picker": {TLS_PICKERS["main-picker"]: PODS[:1], TLS_PICKERS["right-picker"]: [RIGHT_POD]}}
SAMPLE = 200


def other_pod(pod: str) -> str:
    return next(other for other in PODS if other != pod)


def choice(lab: Lab) -> Checks:
    """the picker chooses, but only within the pool"""
    yield "the pod in the metadata serves, and the picker learns that", partial(by_metadata, lab)
    yield "the picker is called through the tunnel from the other node", partial(picker_is_tunnelled, lab)
    yield "the picker's header counts only without metadata", partial(by_header, lab)
    yield "a client's destination header has no effect", partial(client_cannot_choose, lab)
    yield "that header has no effect while the picker is down", partial(expect_spread, lab, "open-dead", WAYS[0], PODS, {DESTINATION: PODS[0]})
    yield "a non-member in the list is skipped", partial(non_members_are_skipped, lab)
    yield "the list is tried in order", partial(ordered_fallback, lab)
    yield "no member outside the list is tried", partial(no_other_member, lab)
    yield "a member that is not ready can be chosen", partial(unready_member, lab)


def by_metadata(lab: Lab) -> None:
    for mode in MODES:
        for call in lab.each_way(mode):
            call.expect_served()
            call.expect("the served endpoint", call.stream["served"], call.way.pod)
            call.logged = {"reason": "ok", "backend": f"ai/{mode}.inferencepool:8000", "dst": call.way.pod, "via": call.way.via}


def picker_is_tunnelled(lab: Lab) -> None:
    for way in WAYS:
        count = partial(lab.metric, way.node, "meshgate_tunnel_streams_opened_total")
        before = count()
        call = lab.send(Call("closed", way))
        if way.via == "local":
            call.expect("use of the tunnel", count() > before, node_of(call.stream["address"]) != way.node)


def by_header(lab: Lab) -> None:
    for way in WAYS:
        lab.send(Call("closed", way, {"endpoints": [], "set": {DESTINATION: way.pod}})).expect_served()
        lab.send(Call("closed", way, {"endpoints": [], "set": {DESTINATION.title(): way.pod}})).expect_served()
        lab.send(Call("closed", way, {"set": {DESTINATION: other_pod(way.pod)}})).expect_served()


def client_cannot_choose(lab: Lab) -> None:
    for way in WAYS:
        for target in other_pod(way.pod), NON_MEMBERS["an address without a pod"]:
            headers = {DESTINATION + suffix: target for suffix in ("", "-served", "-subset")}
            call = lab.send(Call("closed", way, {"echo": True}, headers=headers))
            call.expect_served()
            call.expect("destination headers at the picker", headers.keys() & call.stream["headers"].keys(), set())
            for mode in MODES:
                lab.send(Call(mode, way, {"echo": True, "endpoints": []}, headers=headers)).expect_early_failure(mode)


def non_members_are_skipped(lab: Lab) -> None:
    for way in WAYS:
        lab.send(Call("closed", way, {"endpoints": [*NON_MEMBERS.values(), RIGHT_POD, way.pod]})).expect_served()


def ordered_fallback(lab: Lab) -> None:
    for healthy in HEALTHY, HEALTHY[::-1]:
        for refusing in [], REFUSING[:1], REFUSING[::-1]:
            for call in lab.each_way("patchy", picker={"endpoints": refusing + healthy}, size=100_000):
                call.expect_served(healthy[:1])
                call.expect("the served endpoint", call.stream["served"], healthy[0])


def no_other_member(lab: Lab) -> None:
    for call in lab.run(Call("patchy", way, {"endpoints": REFUSING}) for way in WAYS):
        call.expect("requests at pods", len(call.record["pods"]), 0)
        call.require(call.client["status"] in (502, 503), "expected 502 or 503")


def unready_member(lab: Lab) -> None:
    for member in UNREADY:
        for call in lab.each_way("patchy", picker={"endpoints": [member, *HEALTHY]}):
            call.expect_served([member])


def pools(lab: Lab) -> Checks:
    """weights, target ports, h2c, no picker, and TLS to the picker"""
    yield "two pools share a rule by weight, each with its own picker", partial(weights, lab)
    yield "an empty pool fails only its share of a rule", partial(empty_pool, lab)
    yield "the picker chooses among several target ports", partial(target_ports, lab)
    yield "a pool without a picker is balanced over its pods and ports", partial(no_picker, lab)
    yield "h2c reaches the pods, and their trailers reach the client", partial(h2c, lab)
    yield "a picker with appProtocol h2c gets plain text", partial(served_through, lab, "plain", PLAIN_PICKER)
    yield "a picker passes its BackendTLSPolicy", partial(served_through, lab, "verified", TLS_PICKERS["verified-picker"])


def expect_spread(lab: Lab, route: str, way: Way, endpoints: list[str], headers: dict[str, str]) -> None:
    """The calls stay open together, because a gateway prefers its own node's pods while they are idle."""
    calls = lab.start(Call(route, way, headers=headers, pause=True) for _ in range(SAMPLE // 2))
    lab.await_first_token(calls)
    lab.resume(calls)
    for call in lab.finish(calls):
        call.expect_served(endpoints)
        call.expect_no_picker()
    calls[0].expect("the endpoints in use", {call.pod["address"] for call in calls}, set(endpoints))


def sample(lab: Lab, route: str) -> list[Call]:
    return lab.run(Call(route, way, OWN_CHOICES) for way in WAYS * (SAMPLE // len(WAYS)))


def expect_share(calls: list[Call], share: float) -> None:
    """The margin is at least five standard deviations of a random choice."""
    if abs(len(calls) / SAMPLE - share) > 0.18:
        raise Failure(f"a pool got {len(calls)} of {SAMPLE} requests, and its share is {share}")


def weights(lab: Lab) -> None:
    calls = sample(lab, "weighted")
    for call in calls:
        call.expect_served(OWN_CHOICES["by_picker"].get(call.stream["address"]))
    expect_share([call for call in calls if call.pod["address"] == RIGHT_POD], 0.25)


def empty_pool(lab: Lab) -> None:
    calls = sample(lab, "half-empty")
    expect_share([call for call in calls if call.record["pods"]], 0.5)
    for call in calls:
        if call.record["pods"]:
            call.expect_served([RIGHT_POD])
            call.expect("the picker", call.stream["address"], TLS_PICKERS["right-picker"])
        else:
            call.expect_response(503)
            call.require(all(stream["address"] == TLS_PICKERS["void-picker"] for stream in call.record["pickers"]), "another pool's picker got it")


def target_ports(lab: Lab) -> None:
    for endpoint in PODS + SECOND_PORTS:
        for call in lab.each_way("ports", picker={"endpoints": [endpoint]}):
            call.expect_served([endpoint])
            call.expect("the served endpoint", call.stream["served"], endpoint)
            call.logged = {"backend": "ai/ports.inferencepool:8000", "dst": endpoint}


def no_picker(lab: Lab) -> None:
    for node in NODES:
        expect_spread(lab, "ports-unpicked", Way(node, PODS[0]), PODS + SECOND_PORTS, {})


def h2c(lab: Lab) -> None:
    for protocol in "1.1", "2", "3":
        for call in lab.each_way("h2c", model={"trailers": True}, protocol=protocol, headers={"te": "trailers"}):
            call.expect_served()
            call.expect("the pod's protocol", call.pod["protocol"], "HTTP/2.0")
            call.expect("the trailers", call.client["trailers"], {"x-usage": "3"})
            call.require(not call.stream["saw_trailers"], "the picker got trailers")


def served_through(lab: Lab, route: str, picker: str) -> None:
    for call in lab.each_way(route):
        call.expect_served()
        call.expect("the picker", call.stream["address"], picker)
