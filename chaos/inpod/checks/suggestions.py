"""The policies that `meshctl policy suggest` makes of observed traffic."""

import json
import subprocess

from inpod import client, meshctl, objects, server
from inpod.check import Call, Run, check, direct


def watch(run: Run, seconds: float) -> subprocess.Popen[str]:
    """Returns once the peers watch."""
    process = meshctl.start(run, f"policy suggest -n vault --duration {seconds:g}s -o json")
    assert process.stderr
    first = process.stderr.readline().strip()
    run.must("both peers watch", "on 2 nodes" in first, first)
    return process


@check()
def suggested_policies(run: Run) -> None:
    """Once enforced, suggested policies allow the observed calls, including open connections, and no others."""
    cluster = run.cluster
    near = run.pods["vault/near"]
    far = run.pods["vault/far"]
    own = run.pods["vault/client"]
    store = cluster.add_pod("vault/store-0", far.node)
    store.labels = {"tier": "data", "pod-template-hash": "abc"}
    cluster.add_service("vault/store", [store], selector=store.labels)
    cluster.policies = [objects.authorization_policy(near, own)]
    cluster.apply()
    routed = Call(run.pods["open/client"], cluster.services[far.key].at("http"), far)
    observed = [routed, *direct(own, near), *direct(near, store)]
    silent = [Call(run.pods["open/far"], far.at("tcp", 6, server.OTHER_TCP), far)]
    denied = run.ways(run.pods["open/near"], near)
    run.becomes("before the watch", observed + direct(own, store), "encrypted")

    with run.held(silent) as held:
        watching = watch(run, 3 + cluster.slack)
        run.equal("a request through the Gateway", client.get(near.node.netns, near.node.gateway, "/")[0], 200)
        run.expect("during the watch", observed, "encrypted")
        run.expect("a client that a policy denies", denied, "denied")
        done = meshctl.finish(watching)
        run.must("the result is complete", done.returncode == 0 and not done.stderr, done.stderr or "exit code 0")
        cluster.policies = json.loads(done.stdout)["items"]
        selectors = [policy["spec"]["targetRefs"][0]["selector"].get("matchLabels") for policy in cluster.policies]
        run.equal("selectors", selectors, [{"app": "far"}, {"app": "near"}, {"tier": "data"}, None])
        cluster.apply()
        run.expect("audit mode denies nothing", denied, "encrypted")
        for policy in cluster.policies:
            del policy["metadata"]["annotations"]["meshgate.dev/audit"]
        cluster.apply()
        run.did("enforced the policies")
        held.must_work()
    run.expect("what was observed", observed + silent, "encrypted")
    run.equal("a request through the Gateway", client.get(near.node.netns, near.node.gateway, "/")[0], 200)
    run.expect("what was denied", denied, "denied")
    run.expect("other ports, and a pod that nobody called", direct(own, near, server.OTHER_TCP, server.OTHER_UDP) + direct(far, own), "denied")
    run.expect("a route's client at the pod's address", [Call(routed.source, far.at("tcp", 4, server.HTTP), far)], "denied")


@check()
def incomplete_suggestions(run: Run) -> None:
    """A peer that stalls just before the end of a watch gives exit code 1."""
    watching = watch(run, 3)
    run.expect("during the watch", direct(run.pods["vault/client"], run.pods["vault/near"]), "encrypted")
    stalled = run.cluster.nodes[1]
    with stalled.peer.stopped():
        done = meshctl.finish(watching)
    run.must("it names the peer", done.returncode == 1 and f"partial result: {stalled.name}" in done.stderr, done.stderr.strip())
    run.must("it prints what it saw", '"near-' in done.stdout, f"{len(done.stdout)} bytes")
    run.eventually("that peer reports again", lambda: meshctl.call(run, "mesh -n vault").returncode)
    for arguments, error in (("-n valut", "knows no pod"), ("-n vault --duration 1s", "at least 3s")):
        done = meshctl.call(run, f"policy suggest {arguments}")
        run.must(f"{arguments} is a usage error", done.returncode == 2 and error in done.stderr, done.stderr.partition("\n")[0])
