"""Packets that are dropped between two peers: all, one way, or only UDP."""

import http.client
import random
import time

from mesh import ledger, manifests, net
from mesh.fault import Fault


class Partition(Fault):
    """What partitions have in common. They begin between two requests of the load: what becomes of one that the
    other peer has accepted by then is `CutUnderWay`'s to tell."""

    # Each thread's connections of the TCP fallback are closed after an idle minute.
    release_seconds = 75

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

    help = "cut a peer from the leader: it gets edits from another peer, at most 400 ms later"
    order = 20

    def run(self):
        leader = self.fleet.leader()
        peer, other = self.fleet.followers()
        with self.load.between_requests():
            net.cut(leader, peer)
        self.broke(f"dropped all packets between {peer.node} and the leader, {leader.node}", ledger.across(peer, leader))
        # Until its stream from the leader is given up an edit may be late, but never lost.
        version = self.fleet.edit()
        self.timed(f"the first edit after the cut is live on {peer.node}", lambda: peer.probe() == version, 5)
        took, began = [], time.monotonic()
        # So long that the way to the leader is tried again and again, at times of every kind.
        while time.monotonic() < began + 20:
            version = self.fleet.edit()
            self.wait(f"an edit is live on {other.node}", lambda: other.probe() == version, 2)
            since = time.monotonic()
            self.wait("the edit is live on the peer that is cut off", lambda: peer.probe() == version, 5)
            took.append(time.monotonic() - since)
            time.sleep(random.random() / 2)
        took.sort()
        self.bound(f"the slowest of {len(took)} edits gets from {other.node} to {peer.node}", took[-1], 0.4)
        self.note(f"the median was {took[len(took) // 2] * 1000:.0f} ms")
        leads = self.fleet.leader(other)
        self.must(f"{leader.node} stays the leader", leads is leader, f"{leads.node if leads else 'no peer'} leads")
        net.heal()
        self.did("let the packets through again")


class CutOneWay(Partition):
    """Invariant: who hears and is not heard changes nothing for the others. Bound: edits are live on all in 2 s."""

    help = "drop packets between a peer and the leader, one direction at a time: edits go on, and the leader stays"
    order = 21

    def run(self):
        leader = self.fleet.leader()
        peer = self.fleet.followers()[0]
        epoch = self.head(leader)[0]
        with self.load.between_requests():
            net.cut_one_way(peer, leader)
            cut = time.monotonic()
        self.broke(f"dropped all packets from {peer.node} to the leader, {leader.node}", ledger.Allowance(
            f"POSTs (never retried) through {peer.node} or {leader.node}, or for a Service with a pod there,",
            lambda request: request.method == "POST" and any(
                request.peer == end.number or ledger.reaches(request, end) for end in (peer, leader))))
        time.sleep(3)
        version = self.fleet.edit()
        self.timed("3 s later, an edit is live on all peers", lambda: all(p.probe() == version for p in self.fleet.peers), 2)
        # A peer that still hears the other notices the cut only after its next retransmission, which is later on a busy machine.
        # A POST that was sent before then waits 5 s for the other peer to accept it.
        self.eventually("all clients get responses, with no failure for 0.5 s,", lambda: self.load.clean_for(0.5), 6)
        last = max((failure.start for failure in self.load.failures(cut)), default=cut)
        self.bound("after the first 2.5 s of the cut, the last request that fails is sent", max(0, last - cut - 2.5), 0.5)
        with self.load.between_requests():
            net.begin()
            net.cut_one_way(leader, peer)
        self.broke(f"dropped all packets from {leader.node} to {peer.node} instead")
        time.sleep(3)
        version = self.fleet.edit()
        self.timed("3 s later, an edit is live on all peers", lambda: all(p.probe() == version for p in self.fleet.peers), 2)
        net.heal()
        self.did("let the packets through again")
        self.eventually("the peers agree again", self.fleet.agreed, 5)
        changes = self.head(peer)[0] - epoch
        self.must("the leader does not change", changes == 0, f"{changes} changes")


class BlockUdp(Partition):
    """Invariant: where UDP is blocked the tunnel goes on over TCP. Bounds: 2 s, and back within 5 s."""

    help = "block UDP between two peers: the tunnel goes over TCP in 2 s, and comes back"
    order = 22

    def run(self):
        one, other = self.fleet.peers[:2]
        way = self.way(one, other)
        self.must("at first the tunnel uses QUIC", way == "quic", way)
        with self.load.between_requests():
            net.cut(one, other, "meta l4proto udp")
            blocked = time.monotonic()
        self.broke(f"dropped all UDP packets between {one.node} and {other.node}", ledger.Allowance(
            f"POSTs (never retried) during the switch to TCP, the first {2 * self.slack:g} s,",
            lambda request: request.method == "POST" and request.start < blocked + 2 * self.slack))
        both = [(one, other), (other, one)]
        self.timed("both peers switch the tunnel to TCP", lambda: all(self.way(*pair) == "tcp" for pair in both), 2, since=blocked)
        since = time.monotonic()
        self.timed("requests take that tunnel in both directions", lambda: all(
            self.load.answers(a, f"on-{b.number}", since) and self.load.way(a, f"on-{b.number}") == "tunnel"
            for a, b in both), 5)
        time.sleep(3)
        version = self.fleet.edit()
        self.timed("an edit is live on all peers", lambda: all(p.probe() == version for p in self.fleet.peers), 1)
        known = len(self.fleet.meshctl(one, "verify").get("peers", []))
        self.must(f"{one.node} still knows all {self.peers} peers", known == len(self.fleet.peers), known)
        net.heal()
        self.did("let UDP through again")
        self.timed("both are back on QUIC", lambda: all(self.way(*pair) == "quic" for pair in both), 5)


class CutUnderWay(Partition):
    """Invariant: a request that the other peer has accepted stays on its connection, and is never sent twice. It outlives
    a short cut, and ends with the connection in a long one. Bound: 15 s of silence, and 2 s to notice it."""

    help = "block UDP while a pod works on a request: it survives a cut of 3 s, and gets 502 after 15 s of a longer one"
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
        self.broke(f"dropped all UDP packets between {one.node} and {other.node} while a pod worked on a POST between them")
        return connection

    def run(self):
        self.allowances.append(ledger.across(*self.fleet.peers[:2]))
        short = self.caught("short")
        time.sleep(3)
        net.heal()
        self.did("let UDP through again after 3 s")
        status = short.getresponse().status
        self.must("that POST gets its response", status == 200, f"status {status}")
        self.eventually("the tunnel is back on QUIC", lambda: self.way(*self.fleet.peers[:2]) == "quic", 5)
        long = self.caught("long")
        cut = time.monotonic()
        status = long.getresponse().status
        self.bound("with UDP still blocked, that POST ends", time.monotonic() - cut, 17)
        self.must("it gets status 502", status == 502, f"status {status}")
        net.heal()
        self.did("let UDP through again")


class DeadPeer(Partition):
    """Invariant: a peer whose node vanished is out of rotation. Bound: 2 s."""

    help = "cut a peer from all others: they stop using its tunnel in 2 s"
    order = 23

    def run(self):
        gone = self.fleet.followers()[0]
        others = [peer for peer in self.fleet.peers if peer is not gone]
        with self.load.between_requests():
            for peer in others:
                net.cut(gone, peer)
            cut = time.monotonic()
        gone.down_since = cut
        self.broke(f"dropped all packets between {gone.node} and the other peers", *ledger.outage(gone, "cut off"),
                   ledger.Allowance(f"other POSTs (never retried) sent to {gone.node} itself",
                                    lambda request: request.method == "POST" and request.peer == gone.number))
        self.wait("2 s pass", lambda: time.monotonic() > cut + 2 * self.slack, 3)
        time.sleep(3)
        slow = max((took for client in self.load.clients if client.peer in others
                    for at, took in client.took if at > cut + 2 * self.slack + 0.1), default=9.0)
        self.bound(f"from {2 * self.slack:g} s after the cut, the slowest request through another peer ends", slow, 0.5)
        self.eventually(f"meshctl peers shows {gone.node} as unreachable", lambda: all(
            p.get("state") == "unreachable" for p in self.fleet.meshctl(others[0], "peers").get("peers", [])
            if p["node"] == gone.node), 10)
        net.heal()
        gone.up_since = time.monotonic()
        self.did("let the packets through again")
        self.timed(f"{gone.node} is back in the mesh", lambda: self.fleet.agreed() is not None, 5)
