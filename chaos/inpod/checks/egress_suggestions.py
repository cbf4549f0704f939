"""What meshctl shows of EgressPolicies, and the policies that it makes of observed traffic."""

import json
import socket

from inpod import meshctl, outside
from inpod.check import Run, check
from inpod.egress import POLICY, PORTS, VERDICTS, dials, other_ports, scene, targets
from inpod.pod import CAPTURE_PORT

SUGGEST = "policy suggest -n vault --egress -o json"
HOSTS = ["api.payments.example", "www.public.example"]


@check()
def suggested_egress_policies(run: Run) -> None:
    """Once enforced, suggested EgressPolicies allow the observed calls and no others, as `explain` and `tap` say."""
    with scene(run) as made:
        made.apply()
        first = meshctl.call(run, SUGGEST)
        run.must("without a policy, it prints one", first.returncode == 1 and "Apply this one" in first.stderr, first.stderr.strip())
        made.apply(*json.loads(first.stdout)["items"])
        # A public address is captured only once the helper has changed the pod's rules.
        probes = targets(made.unnamed()[:1])
        before = made.node.metric(VERDICTS)
        run.eventually("the policy sees the pod", lambda: made.failures(probes) or (["no verdict"] if made.node.metric(VERDICTS) == before else []), 5)

        addresses = made.unnamed()
        watching = meshctl.start(run, f"{SUGGEST} --duration {3 + run.cluster.slack:g}s")
        assert watching.stderr
        run.must("both peers watch", "on 2 nodes" in (line := watching.stderr.readline().strip()), line)
        made.allowed_by_name("during the watch", dials(*HOSTS))
        # Both lookups come before the calls, so the address has two names by then.
        made.allowed("during the watch", targets(addresses + made.resolver.addresses(*outside.NEIGHBORS)))
        done = meshctl.finish(watching)
        run.must("the result is complete", done.returncode == 0, done.stderr.strip())
        policies = json.loads(done.stdout)["items"]
        run.equal("the hosts", policies[0]["spec"]["allow"][0], {"hosts": sorted([*HOSTS, *outside.NEIGHBORS]), "ports": PORTS})

        for policy in policies:
            del policy["metadata"]["annotations"]
        made.apply(*policies)
        made.wait_until_checked(made.pod)
        made.allowed_by_name("what was observed", dials(*HOSTS))
        made.allowed("what was observed", targets(addresses))
        made.denied("other addresses and ports", targets(made.unnamed()) + other_ports(addresses))

        for host, code, verdict in ((HOSTS[0], 0, "allowed"), ("unlisted.example", 1, "denied")):
            explained = meshctl.call(run, f"explain {host}:{outside.TCP} --source {made.pod.addresses[0]} -o json")
            run.equal(f"explain {host}", (explained.returncode, json.loads(explained.stdout)["egress"]["verdict"]), (code, verdict))
            tapping = meshctl.start(run, f"tap -n vault --host {host} --count 1 -o json")
            assert tapping.stderr
            tapping.stderr.readline()
            made.failures(targets(made.resolver.addresses(host)[:1])[:1])
            event = json.loads(meshctl.finish(tapping).stdout)
            run.equal(f"tap {host}", (event["host"], event["egress"]), (host, verdict))


@check()
def egress_wait(run: Run) -> None:
    """`meshctl wait` succeeds for an EgressPolicy only once the helper has changed the rules of the running pods."""
    with scene(run) as made:
        made.apply()
        with made.node.helper.stopped():
            made.apply(made.policy())
            early = meshctl.call(run, f"wait egresspolicy/vault/{POLICY} --timeout 2s")
        output = early.stdout + early.stderr
        run.must("it waits for a stopped helper", early.returncode != 0 and "the helper has not applied it" in output, output)
        done = meshctl.call(run, f"wait egresspolicy/vault/{POLICY}")
        run.must("it succeeds afterward", done.returncode == 0, done.stdout + done.stderr)
        made.denied("right after the wait", targets(made.unnamed()))

        with made.node.helper.stopped():
            made.add_pod()
            run.cluster.publish()
            run.cluster.wait_for_objects()
            early = meshctl.call(run, f"wait egresspolicy/vault/{POLICY} --timeout 1s")
        run.must("it waits for a pod that the helper has not reported", early.returncode != 0, early.stdout + early.stderr)
        run.cluster.wait_for_rules()

        blocked = made.add_pod()
        with blocked.netns.open(socket.AF_INET, socket.SOCK_STREAM) as in_the_way:
            in_the_way.bind(("", CAPTURE_PORT))
            in_the_way.listen()
            run.cluster.apply()
            early = meshctl.call(run, f"wait egresspolicy/vault/{POLICY} --timeout 2s")
        output = early.stdout + early.stderr
        run.must("it waits for a pod whose capture fails, and says why", early.returncode != 0 and f"uses port {CAPTURE_PORT}" in output, output)

        run.cluster.delete_pod(blocked)
        far = run.cluster.nodes[1]
        far.peer.kill()
        run.broke(f"killed the peer of {far.name}")
        run.eventually("gossip considers it dead", lambda: "unreachable" not in meshctl.call(run, "peers").stdout)
        run.cluster.policies.append(made.policy(name="second"))
        run.cluster.publish()
        early = meshctl.call(run, "wait egresspolicy/vault/second --timeout 2s")
        output = early.stdout + early.stderr
        run.must("it waits for an unreachable peer", early.returncode != 0 and f"missing: {far.name}" in output, output)
        far.peer.start()
        done = meshctl.call(run, "wait egresspolicy/vault/second")
        run.must("it succeeds once the peer is back", done.returncode == 0, done.stdout + done.stderr)
        run.cluster.wait_for_tunnels()
