"""ClusterNetworkPolicies."""

from collections.abc import Callable

from inpod import objects, server
from inpod.check import Call, Outcome, Run, check, direct, in_parallel
from inpod.checks.policies import CLIENTS, SERVERS, VAULT, enforce, ingress, matrix, pod_port
from testkit.objects import Object, make

EVERYONE: Object = {"namespaces": {}}
IN_OPEN = {"matchLabels": {"team": "open"}}


def policy(tier: str, pods: Object, **directions: list[Object]) -> Object:
    """A policy for these pods of the namespace `open`, named after its tier."""
    spec = {"tier": tier, "priority": 1, "subject": {"pods": {"namespaceSelector": IN_OPEN, "podSelector": pods}}, **directions}
    return make("policy.networking.k8s.io/v1beta1", "ClusterNetworkPolicy", tier.lower(), spec=spec)


def expect(run: Run, name: str, outcome: Callable[[Call], Outcome]) -> None:
    calls = matrix(run)
    wrong = [problem for problems in in_parallel(lambda call: run.problems([call], outcome(call)), calls) for problem in problems]
    dropped = sum(outcome(call) == "dropped" for call in calls)
    run.must(f"{name}: {dropped} of {len(calls)} calls are dropped", not wrong, "\n".join([f"{len(wrong)} wrong", *wrong[:8]]))


@check()
def cluster_network_policy(run: Run) -> None:
    """ClusterNetworkPolicies decide before and after NetworkPolicies, and deny in silence."""
    own, far = run.pods["open/client"], run.pods["open/far"]
    default_deny = policy("Baseline", SERVERS, ingress=[{"action": "Deny", "from": [EVERYONE]}])
    allows_own = objects.network_policy("open/test", ingress({"from": [{"podSelector": CLIENTS}]}))
    run.did("called open/near and open/far from three pods, by Service and address, on five ports, under each set of policies")

    enforce(run, default_deny)
    expect(run, "denied by default", lambda _: "dropped")
    enforce(run, default_deny, allows_own)
    expect(run, "a NetworkPolicy replaces the default", lambda call: "encrypted" if call.source is own else "denied")

    udp = [{"udp": {"destinationPort": {"number": server.UDP}}}]
    rules = [{"action": "Accept", "from": [{"namespaces": VAULT}]}, {"action": "Deny", "from": [EVERYONE], "protocols": udp}]
    enforce(run, default_deny, allows_own, policy("Admin", SERVERS, ingress=rules))
    expect(run, "the Admin tier comes first", lambda call: "dropped" if call.source is own and pod_port(call) == server.UDP else "encrypted")

    networks = [f"{address}/{bits}" for address, bits in zip(far.addresses, (32, 128), strict=True)]
    enforce(run, policy("Admin", CLIENTS, egress=[{"action": "Deny", "to": [{"networks": networks}]}]))
    expect(run, "no egress to a pod's addresses", lambda call: "dropped" if call.source is own and call.server is far else "encrypted")


@check()
def cluster_policy_revocation(run: Run) -> None:
    """A new ClusterNetworkPolicy ends open connections and flows, and keeps older reconcilers from leading."""
    epoch = run.cluster.files.folders["run"] / "epoch"
    calls = direct(run.pods["open/client"], run.pods["open/far"])
    with run.held(calls) as held:
        enforce(run, policy("Admin", SERVERS, ingress=[{"action": "Deny", "from": [EVERYONE]}]))
        run.eventually("none of them works", held.working, 5)
    run.eventually("no older reconciler may lead", lambda: "needs-edge-conditions" not in epoch.read_text())
    enforce(run)
    run.eventually("the epoch is unmarked again", lambda: "needs-" in epoch.read_text())
    run.becomes("without the policy", calls, "encrypted")
