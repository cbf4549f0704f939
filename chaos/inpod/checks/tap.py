"""The policies that `meshctl tap` names."""

import json

from inpod import meshctl, objects
from inpod.check import Call, Run, check


@check()
def tap_policy(run: Run) -> None:
    """Tap names the policy that allowed or denied a request or connection on another node."""
    # No flow of an earlier check can end at a new pod.
    pod = run.cluster.add_pod("vault/tapped", run.cluster.nodes[0])
    service = run.cluster.add_service(pod.key, [pod])
    allowed = run.pods["vault/far"]
    denied = run.pods["open/far"]
    deny = objects.authorization_policy(pod, denied)
    deny["metadata"]["name"] = "keep-out"
    deny["spec"]["action"] = "DENY"
    run.cluster.policies = [objects.authorization_policy(pod, allowed), deny]
    run.cluster.apply()
    # The allowed connection has two events.
    taps = [meshctl.start(run, f"tap --to vault/tapped --node {allowed.node.name} --count 5 -o {form}") for form in ("json", "table")]
    for tap in taps:
        assert tap.stderr
        run.did(tap.stderr.readline().strip())
    targets = [service.at("http"), service.at("tcp")]
    run.expect("the allowed client", [Call(allowed, target, pod) for target in targets], "encrypted")
    run.expect("the denied client", [Call(denied, target, pod) for target in targets], "denied")
    documents, table = (meshctl.finish(tap).stdout for tap in taps)
    named = {f"{event['src_pod']} {event['kind']} {event['policy_name']}" for event in map(json.loads, documents.splitlines())}
    run.equal("policies in JSON", sorted(named), [
        "open/far http vault/keep-out", "open/far tcp vault/keep-out", "vault/far http vault/tapped", "vault/far tcp vault/tapped",
    ])
    run.must("the table names them", table.count("policy=vault/tapped") == 3 and table.count("policy=vault/keep-out") == 2, "\n" + table)
