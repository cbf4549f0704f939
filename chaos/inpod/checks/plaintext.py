"""The plain-text callers that `meshctl mesh` shows."""

import json
import socket
import time

from inpod import client, meshctl, server
from inpod.check import Run, check, direct
from inpod.checks.versions import restart
from inpod.pod import Pod

LISTING = "mesh -n shop --plaintext"
# More than a pod's set holds.
MANY_PORTS = range(20000, 21100)
PERIOD_SECONDS = 5


def enroll(run: Run) -> None:
    run.cluster.modes["shop"] = "permissive"
    run.cluster.apply()
    run.becomes("enrolled pods", direct(run.pods["open/client"], run.pods["shop/far"]), "encrypted")
    run.cluster.wait("all pods are captured", lambda: meshctl.call(run, "mesh -n shop").returncode)


def callers(run: Run, pod: Pod) -> list[str]:
    pods = json.loads(meshctl.call(run, f"{LISTING} -o json").stdout)["pods"]
    found = next(listed for listed in pods if listed["name"] == pod.name)["plaintext"]["callers"]
    return sorted(f"{it['name']} {it['port']}/{it['protocol']} {it['if_strict']} {it['open_connections']}" for it in found)


def must_warn(run: Run, what: str, warning: str) -> None:
    done = meshctl.call(run, LISTING)
    run.must(f"{what} gives a warning and exit code 1", done.returncode == 1 and warning in done.stderr, done.stderr.strip())


@check()
def plaintext_callers(run: Run) -> None:
    """meshctl lists who calls a permissive pod in plain text, also on a silent connection from before."""
    near = run.pods["shop/near"]
    far = run.pods["shop/far"]
    legacy = run.pods["legacy/client"]
    with run.open(run.pods["shop/client"], near.at("tcp", 6)) as older:
        older.call()
        enroll(run)
        with run.held(run.ways(run.pods["vault/far"], near)):
            run.equal("the older connection is listed, and no meshed one", callers(run, near), ["pod/shop/client 7000/TCP refused 1"])
        run.equal("callers of its client", callers(run, run.pods["shop/client"]), [])
        run.equal("exit code while it is open", meshctl.call(run, f"{LISTING} --since 0s").returncode, 1)

    run.expect("an unenrolled pod", direct(legacy, near) + direct(legacy, far), "plain")
    client.call(legacy.netns, near.at("tcp", 4, server.EXEMPT_TCP), run.timeout)
    for port in (server.PROBE, server.OTHER_TCP):
        client.call(near.node.netns, near.at("tcp", 4, port), run.timeout)
    run.equal("callers in both IP families", callers(run, near), [
        f"node/{near.node.name} 7001/TCP refused 0", f"node/{near.node.name} 8081/TCP probe 0",
        *2 * ["pod/legacy/client 5300/UDP refused 0"], *2 * ["pod/legacy/client 7000/TCP refused 0"],
        "pod/legacy/client 9090/TCP exempt 0",
    ])
    table = meshctl.call(run, "mesh -n shop")
    run.must("the table names the caller on both nodes", table.returncode == 0 and table.stdout.count("pod/legacy/client") == 2, "\n" + table.stdout)
    run.eventually("--since leaves out callers that have stopped", lambda: meshctl.call(run, f"{LISTING} --since 1s").returncode)


@check()
def plaintext_period(run: Run) -> None:
    """meshctl approves no period that began before the pods were enrolled, also after their rules are written again."""
    enroll(run)
    too_long = meshctl.call(run, f"{LISTING} --since 1h")
    run.must("an hour is not approved", too_long.returncode == 1 and "for the whole period" in too_long.stderr, too_long.stderr.strip())
    time.sleep(PERIOD_SECONDS + 1)
    for node in run.cluster.nodes:
        restart(node.helper, run.cluster.files.program)
    run.cluster.wait("the helpers respond", lambda: meshctl.call(run, LISTING).returncode)
    run.equal("exit code for the time since then", meshctl.call(run, f"{LISTING} --since {PERIOD_SECONDS}s").returncode, 0)


@check()
def plaintext_unknown(run: Run) -> None:
    """meshctl says when a list of callers is full or cannot be had, and pods work regardless."""
    near = run.pods["shop/near"]
    far = run.pods["shop/far"]
    legacy = run.pods["legacy/client"]
    enroll(run)
    with far.node.helper.stopped():
        must_warn(run, "a stalled helper", "the helper does not respond")

    with legacy.netns.open(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        for port in MANY_PORTS:
            sender.sendto(b"", (near.address(4), port))
            if port % 50 == 0:
                # Lets the packet capture keep up.
                run.problems(direct(legacy, near)[:1], "plain")
    must_warn(run, "a full set", "its list of callers is full")
    run.equal("callers in the full set", len(callers(run, near)), 1024)
    run.expect("a further caller", direct(run.pods["legacy/far"], near), "plain")

    near.netns.nft("delete table inet meshgate_pod\ntable inet meshgate_pod { set callers4 { type ether_addr; }; }")
    run.broke("made the kernel reject the set, by taking its name")
    run.becomes("the pod is enrolled without it", direct(near, far), "encrypted")
    must_warn(run, "a pod without the set", "do not record callers")
    with far.node.peer.stopped():
        must_warn(run, "a stalled peer", "the peer on its node")
    run.eventually("that peer reports again", lambda: meshctl.call(run, "mesh -n shop").returncode)
