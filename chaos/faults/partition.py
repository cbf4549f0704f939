"""Packets that are dropped between two peers: all, one way, or only UDP."""

import http.client
import random
import time

from mesh import manifests, net
from mesh.fault import Fault


class Partition(Fault):
    """What partitions have in common. They begin between two requests of the load: what becomes of one that the
    other peer has accepted by then is `CutUnderWay`'s to tell."""

    def prepare(self):
        net.begin()

    def undo(self):
        net.heal()

    def way(self, peer, other):
        """quic, tcp or none, as `meshctl peers` shows it."""
        peers = self.fleet.meshctl(peer, "peers")
        peers = peers.get("peers", peers) if isinstance(peers, dict) else peers
        return next((p["tunnel"]["transport"] for p in peers if p["node"] == other.node and p.get("tunnel")), "none")


class CutFromLeader(Partition):
    """Invariant: who can't reach the leader gets configuration from another peer. Bound: 200 ms after gossip tells it
    of the newer head, so 200 ms of gossip's interval and 200 ms."""

    help = "cut a peer from the leader: it gets edits from another peer, in 200 ms after gossip tells it"
    order = 20

    def run(self):
        leader = self.fleet.leader()
        peer, other = self.fleet.followers()
        with self.load.between_requests():
            net.cut(leader, peer)
        # Until its stream from the leader is given up an edit may be late, but never lost.
        version = self.fleet.edit()
        self.timed("the first edit after the cut is live", lambda: peer.probe() == version, 5)
        took, began = [], time.monotonic()
        # So long that the way to the leader is tried again and again, at times of every kind.
        while time.monotonic() < began + 20:
            version = self.fleet.edit()
            self.wait("the other peer has it", lambda: other.probe() == version, 2)
            since = time.monotonic()
            self.wait("the edit is live on the peer that is cut off", lambda: peer.probe() == version, 5)
            took.append(time.monotonic() - since)
            time.sleep(random.random() / 2)
        took.sort()
        self.note(f"edits live {took[len(took) // 2] * 1000:.0f} ms (median) after the peer that it gets them from")
        self.bound(f"the slowest of {len(took)} in 20 s", took[-1], 0.4)
        self.check(self.fleet.leader(other) is leader, "another peer leads")
        net.heal()


class CutOneWay(Partition):
    """Invariant: who hears and is not heard changes nothing for the others. Bound: edits are live on all in 2 s."""

    help = "one-way partition: what a peer sends to the leader is lost, what it hears is not"
    order = 21

    def run(self):
        leader = self.fleet.leader()
        peer = self.fleet.followers()[0]
        epoch = self.head(leader)[0]
        with self.load.between_requests():
            net.cut_one_way(peer, leader)
        time.sleep(3)
        version = self.fleet.edit()
        self.timed("an edit is live on all", lambda: all(p.probe() == version for p in self.fleet.peers), 2)
        # A peer that still hears the other notices the cut only after its next retransmission, which is later on a busy machine.
        self.timed("3 s after the cut, no request has failed for half a second", lambda: self.load.clean_for(0.5), 0.5)
        with self.load.between_requests():
            net.begin()
            net.cut_one_way(leader, peer)
        time.sleep(3)
        version = self.fleet.edit()
        self.timed("cut the other way, an edit is live on all", lambda: all(p.probe() == version for p in self.fleet.peers), 2)
        net.heal()
        self.wait("heals", self.fleet.agreed, 5)
        changes = self.head(peer)[0] - epoch
        self.note(f"{changes} changes of leader")
        self.check(changes == 0, "the leader changed though its lease never ended")
        self.only("a one-way partition", self.load.failures(),
                  lambda failure: failure.method == "POST" and {failure.peer, int(failure.target[-1:] if failure.target != "any" else peer.number)}
                  & {leader.number, peer.number})


class BlockUdp(Partition):
    """Invariant: where UDP is blocked the tunnel goes on over TCP. Bounds: 2 s, and back within 5 s."""

    help = "block UDP between two peers: the tunnel goes over TCP in 2 s, and comes back"
    order = 22

    def run(self):
        one, other = self.fleet.peers[:2]
        self.check(self.way(one, other) == "quic", f"it begins as {self.way(one, other)}")
        with self.load.between_requests():
            net.cut(one, other, "meta l4proto udp")
            blocked = time.monotonic()
        both = [(one, other), (other, one)]
        self.timed("both tunnels go over TCP", lambda: all(self.way(*pair) == "tcp" for pair in both), 2, since=blocked)
        since = time.monotonic()
        self.timed("requests go by tunnel", lambda: all(
            self.load.answers(a, f"on-{b.number}", since) and self.load.way(a, f"on-{b.number}") == "tunnel"
            for a, b in both), 1)
        time.sleep(3)
        late = self.load.failures(blocked + 2 * self.slack)
        self.check(not late, f"requests fail though TCP carries the tunnel: {late[:3]}")
        version = self.fleet.edit()
        self.timed("an edit is live on all", lambda: all(p.probe() == version for p in self.fleet.peers), 1)
        self.check(len(self.fleet.meshctl(one, "verify").get("peers", [])) == len(self.fleet.peers), "gossip lost a peer")
        net.heal()
        self.timed("both are back on QUIC", lambda: all(self.way(*pair) == "quic" for pair in both), 5)
        self.only("blocked UDP", self.load.failures(),
                  lambda failure: failure.method == "POST" and failure.end < blocked + 2 * self.slack)


class CutUnderWay(Partition):
    """Invariant: a request that the other peer has accepted stays on its connection, and is never sent twice. It outlives
    a short cut, and ends with the connection in a long one. Bound: 15 s of silence, and 2 s to notice it."""

    help = "block UDP while a pod works on a request: answered after a cut of 3 s, 502 after 15 s of one"
    order = 22.5

    def caught(self, id):
        """Returns the connection of a POST whose answer finds UDP blocked."""
        one, other = self.fleet.peers[:2]
        pods = self.load.pods
        pods.held.add(id)
        connection = http.client.HTTPConnection(one.edge, manifests.PORT, timeout=20 * self.slack)
        connection.request("POST", f"/{id}", "body", {"Host": f"on-{other.number}.chaos"})
        self.wait("the pod has the request", lambda: id in pods.posts, 2)
        # The word that it is accepted may wait a moment for the answer.
        time.sleep(0.25 * self.slack)
        with self.load.between_requests():
            net.begin()
            net.cut(one, other, "meta l4proto udp")
        pods.held.remove(id)
        return connection

    def run(self):
        short = self.caught("short")
        time.sleep(3)
        net.heal()
        status = short.getresponse().status
        self.check(status == 200, f"status {status} after a cut of 3 s")
        self.wait("the tunnel is back on QUIC", lambda: self.way(*self.fleet.peers[:2]) == "quic", 5)
        long = self.caught("long")
        cut = time.monotonic()
        status = long.getresponse().status
        self.bound(f"status {status} in a cut that lasts", time.monotonic() - cut, 17)
        self.check(status == 502, f"status {status}, not 502")
        net.heal()


class DeadPeer(Partition):
    """Invariant: a peer whose node vanished is out of rotation. Bound: 2 s."""

    help = "a peer's packets vanish without a word: it is out of rotation in 2 s"
    order = 23

    def run(self):
        gone = self.fleet.followers()[0]
        others = [peer for peer in self.fleet.peers if peer is not gone]
        with self.load.between_requests():
            for peer in others:
                net.cut(gone, peer)
            cut = time.monotonic()
        gone.down_since = cut
        self.wait("2 s pass", lambda: time.monotonic() > cut + 2 * self.slack, 3)
        time.sleep(3)
        slow = max((took for client in self.load.clients if client.peer in others
                    for at, took in client.took if at > cut + 2 * self.slack + 0.1), default=9.0)
        self.bound("the slowest request to any pod from then on", slow, 0.5)
        self.wait("gossip says that it is gone", lambda: all(
            p.get("state") == "unreachable" for p in self.fleet.meshctl(others[0], "peers").get("peers", [])
            if p["node"] == gone.node), 10)
        net.heal()
        gone.up_since = time.monotonic()
        self.timed("it is back", lambda: self.fleet.agreed() is not None, 5)
        self.only("a dead peer", self.load.failures(), lambda failure: failure.in_hand(gone) or failure.method == "POST"
                  and failure.peer == gone.number)
