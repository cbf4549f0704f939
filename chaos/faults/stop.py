"""SIGSTOP and SIGCONT: a process that is late and does not know it."""

import time

from mesh import ledger
from mesh.fault import Broken, Fault


class StopLeader(Fault):
    """Invariant: the epoch fences. Bounds: the next leader acts in 2 s; the old one steps down at once when it
    goes on, and nothing of its epoch is applied anywhere."""

    help = "freeze the leader until its lease expires: another peer leads, and the old leader steps down when it resumes"
    order = 15

    def run(self):
        leader = self.fleet.leader()
        epoch = self.head(leader)[0]
        others = [peer for peer in self.fleet.peers if peer is not leader]
        leader.stop()
        self.broke(f"froze {leader.node}, the leader, with SIGSTOP", *ledger.outage(leader, "frozen"))
        version = self.fleet.edit()
        self.timed("an edit made after that is live on the other peers",
                   lambda: all(peer.probe() == version and self.head(peer)[0] > epoch for peer in others), 2, since=leader.down_since)
        heads = [self.head(peer) for peer in others]
        # An edit at the very moment at which two believe that they lead.
        last = self.fleet.edit()
        leader.go_on()
        self.did(f"made another edit, and resumed {leader.node} with SIGCONT")
        try:
            self.timed("the old leader follows the new one and serves that edit", lambda: leader.probe() == last and self.fleet.leader(leader) in others, 2,
                       since=leader.up_since)
        except Broken as broken:
            states = [f"{peer.node} serves edit {peer.probe()} of {last}: " + "\n".join(peer.said("leader")[-4:]) for peer in self.fleet.peers]
            raise Broken("\n".join([str(broken), *states])) from None
        for peer, before in zip(others, heads):
            self.moved_on(f"{peer.node} stays with the new leader's epoch", [peer], before, lambda head: head >= before and head[0] > epoch)
        refused = sum(peer.metric('meshgate_config_rejected_total{reason="stale"') for peer in others)
        self.note(f"{refused:.0f} revisions of the old leader were rejected as stale")


class StopPeer(Fault):
    """Invariant: a stall of 3 s resets nothing, and those who wait for it wait at most as long as it takes to
    notice. Bound: after SIGCONT it serves what it missed in 2 s."""

    help = "freeze a peer for 3 s: its clients only wait, other peers bypass it, and it catches up in 2 s"
    order = 16

    def run(self):
        peer = self.fleet.followers()[0]
        pid, starts = peer.process.pid, len(peer.said("started in"))
        peer.stop()
        self.broke(f"froze {peer.node}, a follower, with SIGSTOP", *ledger.outage(peer, "frozen", own=False))
        time.sleep(1)
        version = self.fleet.edit()
        time.sleep(2)
        peer.go_on()
        self.did(f"edited a route, and resumed {peer.node} with SIGCONT after 3 s")
        self.timed("it serves the edit that it missed", lambda: peer.probe() == version, 2, since=peer.up_since)
        restarts = len(peer.said("started in")) - starts
        self.must("it does not restart", peer.process.pid == pid and not restarts, f"{restarts} restarts in its log")
