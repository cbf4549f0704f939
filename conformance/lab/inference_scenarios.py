"""The scenarios of conformance/inference that go beyond the guide. Each starts from the guide's objects."""

import concurrent.futures
import contextlib
import http.client
import itertools
import time

from capture import capture
from mesh import GATEWAY_API, MERGE, SYSTEM, Client, Report, until
from model_pool import MODEL_PORT, NAMESPACE, PICKER_PORT, POOL, TIMEOUT, Pool
from pods import LABEL, accepts, machine_pid
from testkit.polling import poll

ROUTE = f"{GATEWAY_API}/namespaces/{NAMESPACE}/httproutes/smollm"
STEERING_HEADER = "test-epp-endpoint-selection"
SLOW_IMAGE = "meshgate-lab.test/slowmodel:1"
FOREIGN_PARENT = {
    "controllerName": "other.test/controller",
    "parentRef": {"group": "gateway.networking.k8s.io", "kind": "Gateway", "namespace": NAMESPACE, "name": "other"},
    "conditions": [{"type": "Accepted", "status": "True", "reason": "Accepted", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]}
STATUS_SECONDS = 20
# Without the route's timeout, a request with a body would wait at most 120 s for its response's head.
GENERATION_SECONDS = 125
# The slow model server sends five tokens a second. This allows for a busy machine.
MAX_TOKEN_GAP_SECONDS = 5


def status(pool: Pool, report: Report) -> None:
    def resolved_refs(wanted: str) -> dict[str, str]:
        return poll(lambda: pool.condition("ResolvedRefs"), STATUS_SECONDS, 0.2, until=lambda found: found.get("status") == wanted)

    pool.lab.api("PATCH", f"{POOL}/status", {"status": {"parents": [FOREIGN_PARENT, *pool.parents()]}}, MERGE)
    try:
        for what, name, port in (("Service", "missing", PICKER_PORT), ("port", "picker", 1)):
            pool.set_picker(name=name, port={"number": port})
            found = resolved_refs("False")
            report.holds(f"a missing picker {what} gives InvalidExtensionRef, and names the field",
                         found.get("reason") == "InvalidExtensionRef" and "endpointPickerRef" in found["message"], found)
            findings = pool.lab.run("meshctl", "analyze", check=False)
            report.holds("meshctl analyze reports MG0113", "MG0113" in findings, findings)
            result = pool.complete("node1")
            report.holds("a request gets 503", result.status == 503, result)
            pool.set_picker(name="picker", port={"number": PICKER_PORT})
            report.holds("the condition recovers", resolved_refs("True").get("status") == "True", pool.parents())
        report.holds("another controller's entry is kept", FOREIGN_PARENT in pool.parents() and len(pool.parents()) == 2, pool.parents())
    finally:
        pool.set_picker(name="picker", port={"number": PICKER_PORT})
        pool.lab.api("PATCH", f"{POOL}/status", {"status": {"parents": [entry for entry in pool.parents() if entry != FOREIGN_PARENT]}}, MERGE)


def steering(pool: Pool, report: Report) -> None:
    pods = pool.pods("smollm")
    wanted = min(pods)

    def served(header: str) -> set[str | None]:
        return {pool.complete("node1", {header: f"{wanted}:{MODEL_PORT}"}).pod for _ in range(2 * len(pods))}

    def set_rules(rules: object) -> None:
        pool.lab.api("PATCH", ROUTE, {"spec": {"rules": rules}}, MERGE)
        pool.lab.run("meshctl", "wait")

    for header in (STEERING_HEADER, "x-gateway-destination-endpoint"):
        found = served(header)
        report.holds(f"a client cannot choose its pod with {header}", found == set(pods), found)
    (rule,) = pool.lab.api("GET", ROUTE)["spec"]["rules"]
    try:
        set_rules([{**rule, "filters": []}])
        found = served(STEERING_HEADER)
        report.holds("without the guide's filter, it can", found == {wanted}, found)
    finally:
        set_rules([rule])


def check_all_paths(pool: Pool, report: Report) -> None:
    """Sends completions from the picker's node and another, each to a pod of the same node and of the other."""
    pods, pickers = pool.pods("smollm"), pool.pods("picker")
    decisions = pool.metric("meshgate_picker_duration_seconds_count")
    with capture(machine_pid(pool.lab, "control"), "br0") as packets:
        for node in sorted(pods.values()):
            results = [pool.complete(node) for _ in pods]
            report.holds(f"with the picker on {'the same' if node in pickers.values() else 'another'} node, completions come from both nodes' pods",
                         all(result.is_complete for result in results) and {result.pod for result in results} == set(pods), results)
    direct = {str(packet) for packet in packets if packet.destination in pods | pickers and packet.port in (MODEL_PORT, PICKER_PORT)}
    report.holds("between nodes, the picker and the pods are reached only through the tunnel", bool(packets) and not direct, direct)
    decisions = pool.metric("meshgate_picker_duration_seconds_count") - decisions
    report.holds("the histogram counts each decision", decisions == len(pods) ** 2, decisions)


def nodes(pool: Pool, report: Report) -> None:
    pool.replace_pods()
    check_all_paths(pool, report)


def strict(pool: Pool, report: Report) -> None:
    pool.lab.kubectl("label", "namespace", NAMESPACE, f"{LABEL}=strict")
    try:
        pool.replace_pods()
        for app, port in (("smollm", MODEL_PORT), ("picker", PICKER_PORT)):
            report.holds(f"{app} refuses callers outside the mesh", not any(accepts(address, port) for address in pool.pods(app)))
        check_all_paths(pool, report)
    finally:
        pool.lab.kubectl("label", "namespace", NAMESPACE, f"{LABEL}-")
        pool.replace_pods()


def no_picker(pool: Pool, report: Report) -> None:
    failures = pool.metric("meshgate_picker_failures_total", 'cause="unreachable"')
    try:
        pool.scale("picker", 0)
        results = [pool.complete(node) for node in pool.lab.nodes]
        report.holds("FailClose responds with 503", all(result.status == 503 and "picker_unavailable" in result.body for result in results), results)
        pool.set_picker(failureMode="FailOpen")
        results = [pool.complete(node) for node in pool.lab.nodes]
        report.holds("FailOpen streams a completion", all(result.is_complete and not result.pod for result in results), results)
        failures = pool.metric("meshgate_picker_failures_total", 'cause="unreachable"') - failures
        report.holds("both count as failures of the picker", failures == 2 * len(pool.lab.nodes), failures)
    finally:
        pool.set_picker(failureMode="FailClose")
        pool.scale("picker", 1)
    results = [pool.complete(node) for node in pool.lab.nodes]
    report.holds("a new picker is used at once", all(result.is_complete and result.pod for result in results), results)


def stream_fault(response: http.client.HTTPResponse) -> str | None:
    """Reads the slow model server's stream to its end, and returns what is wrong with it."""
    tokens, times = [], [time.monotonic()]
    try:
        for line in filter(bytes.strip, response):
            tokens.append(line.decode().removeprefix("data:").strip())
            times.append(time.monotonic())
    except (OSError, http.client.HTTPException) as error:
        return f"{error!r} after {len(tokens)} tokens"
    if tokens != [*map(str, range(len(tokens) - 1)), "[DONE]"]:
        return f"status {response.status} and {len(tokens)} tokens, which end with {tokens[-3:]}"
    gap = max(later - earlier for earlier, later in itertools.pairwise(times))
    return f"a gap of {gap:.1f} s" if gap > MAX_TOKEN_GAP_SECONDS else None


def whole_response(pool: Pool, node: str) -> str:
    try:
        with pool.post(node, "/v1/whole", timeout=GENERATION_SECONDS + TIMEOUT) as response:
            return f"{response.status} {response.read().decode()}"
    except (OSError, http.client.HTTPException) as error:
        return repr(error)


def restart_gateways(pool: Pool) -> None:
    """Returns when every old gateway has been told to stop. `kubectl rollout status` would also wait for their streams."""
    def staying() -> set[str]:
        pods = pool.lab.api("GET", f"/api/v1/namespaces/{SYSTEM}/pods?labelSelector=app.kubernetes.io/name%3Dmeshgate-gateway")["items"]
        return {pod["metadata"]["name"] for pod in pods if "deletionTimestamp" not in pod["metadata"]}

    old = staying()
    pool.lab.kubectl("-n", SYSTEM, "rollout", "restart", "daemonset/meshgate-gateway")
    until("all gateways are replaced", lambda: not old & staying(), TIMEOUT, 1)


def rollout(pool: Pool, report: Report) -> None:
    """Leaves the slow model server in the pool."""
    def finish() -> None:
        for address in pods:
            with contextlib.closing(Client(address, MODEL_PORT)) as client:
                client.send("POST", "/finish")

    pool.replace_pods(containers=[{"name": "server", "image": SLOW_IMAGE}])
    pods = pool.pods("smollm")
    with contextlib.ExitStack() as stack:
        responses = [stack.enter_context(pool.post(node, "/v1/stream")) for node in pool.lab.nodes for _ in pods]
        threads = stack.enter_context(concurrent.futures.ThreadPoolExecutor(len(responses) + len(pool.lab.nodes)))
        stack.callback(finish)
        streams = [threads.submit(stream_fault, response) for response in responses]
        wholes = [threads.submit(whole_response, pool, node) for node in pool.lab.nodes]
        end = time.monotonic() + GENERATION_SECONDS
        restart_gateways(pool)
        time.sleep(max(0, end - time.monotonic()))
    faults, results = [stream.result() for stream in streams], [whole.result() for whole in wholes]
    report.holds(f"{len(streams)} streams of {GENERATION_SECONDS} s outlive a restart of the gateways, without a lost or late token",
                 not any(faults), faults)
    report.holds("so do responses whose head takes that long", set(results) == {"200 done"}, results)
    pool.lab.settled()
    results = [whole_response(pool, node) for node in pool.lab.nodes]
    report.holds("the new gateways serve the pool", set(results) == {"200 done"}, results)
