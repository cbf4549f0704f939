"""Open connections outlive a crash that overlaps with the drain of another peer of their node."""

import contextlib
import signal
import time
from collections.abc import Iterator
from pathlib import Path

from inpod import client
from inpod.check import Run, check
from inpod.checks.endings import Fixture, prepared
from inpod.checks.migration import busy, crash, hidden, must_be_whole, start_successor, wait_for_protection
from inpod.node import Node, Process
from inpod.traffic import Traffic


def trickling(fixture: Fixture) -> Traffic:
    """Connections that send so little that a long pause leaves no large backlog."""
    traffic = busy(fixture)
    for direction in traffic.directions:
        direction.size = 10
    return traffic


@contextlib.contextmanager
def successor_killed(fixture: Fixture, traffic: Traffic, node: Node) -> Iterator[Process]:
    """Replaces a peer and kills the new one. Yields the old one, which an open response keeps draining meanwhile."""
    run = fixture.run
    is_at_client = node is fixture.client.node
    with client.endless(run.pods["open/client"].netns, run.cluster.services["open/far"].at("http"), run.timeout):
        old = start_successor(fixture, node)
        old.signal(signal.SIGTERM)
        wait_for_protection(run, node, len(traffic.directions) // (2 if is_at_client else 4))
        node.peer.kill()
        run.broke(f"replaced the peer of {node.name}, and killed the new one")
        # The other node asks the old peer for its streams meanwhile. A server's node asks four times before it gives up.
        time.sleep(10 if is_at_client else 5)
        yield old
    old.wait()


@check()
def crash_in_drain(run: Run) -> None:
    """Connections outlive a peer that is killed while its predecessor still drains."""
    with prepared(run) as fixture, (traffic := trickling(fixture)).running():
        for node in run.cluster.nodes:
            with successor_killed(fixture, traffic, node) as old:
                node.peer.start()
                run.cluster.wait_for_objects()
                must_be_whole(run, traffic)
                run.equal("the old peer still drains", old.running, True)


@check(short=False)
def drain_ends_after_crash(run: Run) -> None:
    """Connections outlive a killed peer whose predecessor finishes its drain before the restart."""
    with prepared(run) as fixture, (traffic := trickling(fixture)).running():
        for node in run.cluster.nodes:
            with successor_killed(fixture, traffic, node):
                run.did("ended the old peer's last response")
            node.peer.start()
            run.cluster.wait_for_objects()
            must_be_whole(run, traffic)


@check(short=False)
def replaced_in_recovery(run: Run) -> None:
    """A peer that is replaced before it has adopted the connections of a crash leaves them to its successor."""
    node = run.cluster.nodes[0]
    with prepared(run) as fixture:
        traffic = trickling(fixture)
        with traffic.running():
            wait_for_protection(run, node, len(traffic.directions) // 2)
            # Without the helper's report of its pods, a peer adopts nothing.
            with hidden(Path(node.socket)):
                crash(run, node)
                run.cluster.wait("the Gateway reaches its backend", lambda: client.get(node.netns, node.gateway, "/")[0] != 200)
                old = node.peer
                fixture.stack.callback(old.kill)
                fixture.stack.enter_context(client.endless(node.netns, node.gateway, run.timeout))
                old.signal(signal.SIGTERM)
                time.sleep(3)
            start_successor(fixture, node)
            run.broke("replaced that peer during its recovery")
            must_be_whole(run, traffic)
            run.equal("the old peer still drains", old.running, True)
