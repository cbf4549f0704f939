"""kill -9 of one peer, and of the leader, under load."""

import time

from mesh import ledger
from mesh.fault import Fault


class KillFollower(Fault):
    """Invariant: only requests in flight on the killed process fail. Bound: ready from disk in 1 s."""

    help = "kill -9 a follower: only requests that depend on it fail, and it is ready from disk in 1 s"
    order = 10

    def run(self):
        peer = self.fleet.followers()[0]
        peer.kill()
        self.broke(f"killed {peer.node}, a follower, with SIGKILL", *ledger.outage(peer))
        time.sleep(1)
        self.fleet.edit()
        peer.start()
        self.did(f"after 1 s, edited a route and started {peer.node} again")
        self.timed("the killed peer is ready again", peer.ready, 1, since=peer.started)
        loads = peer.metric('meshgate_config_bootstrap_total{source="disk"')
        self.must("it loads its configuration from its own disk", loads == 1, f"{loads:.0f} x loaded from disk")
        self.timed("it serves the edit that it missed", lambda: peer.probe() == self.fleet.version, 1)


class KillLeader(Fault):
    """Invariant: as above, and somebody leads again. Bound: 2 s from the kill until an edit made after it is
    live on all others, while routes change all the time."""

    help = "kill -9 the leader amid edits: another peer leads in 2 s, and only requests that depend on the old one fail"
    order = 11

    def run(self):
        with self.fleet.churn():
            self.amid_edits()

    def amid_edits(self):
        """Kills the leader and starts it again."""
        leader = self.fleet.leader()
        before = self.head(leader)
        time.sleep(0.5)
        leader.kill()
        self.broke(f"killed {leader.node}, the leader, with SIGKILL while a route changes 50 times a second", *ledger.outage(leader))
        version = self.fleet.edit()
        others = [peer for peer in self.fleet.peers if peer is not leader]
        self.timed("an edit made after the kill is live on the other peers",
                   lambda: all(peer.probe() == version for peer in others), 2, since=leader.down_since)
        self.moved_on("a new leader begins a new epoch", others[:1], before, lambda head: head[0] > before[0])
        leader.start()
        self.did(f"started {leader.node} again")
        self.timed("the killed leader is ready again", leader.ready, 1, since=leader.started)
        self.eventually("it serves the edit", lambda: leader.probe() == version, 5)
