"""A relay that freezes or dies, and a leader that dies, in a mesh with few relays."""

from typing import Any

from mesh import ledger
from mesh.fault import Fault

RELAYS = 2
# A follower leaves a silent relay after 3 s at the latest.
BOUND_SECONDS = 4


class RelayFault(Fault):
    """A fault in a mesh with few relays."""

    fleet: Any
    load: Any
    period = 0.5
    # Peers keep connections to a peer that has restarted, and to their pods.
    bounded = False

    def prepare(self) -> None:
        self.fleet.env["MESHGATE_RELAYS"] = str(RELAYS)

    def busiest_relay(self) -> Any:
        """A peer's own acknowledgements count it among its followers."""
        leader = self.fleet.leader()
        self.wait("followers use relays", lambda: leader.metric("meshgate_config_relayed_followers") > 0, 10)
        relay = max(self.fleet.followers(), key=lambda peer: peer.metric("meshgate_config_followers"))
        self.note(f"{relay.node} relays to {relay.metric('meshgate_config_followers') - 1:.0f} peers")
        return relay

    def edit_reaches_others(self, broken: Any) -> None:
        version = self.fleet.edit()
        others = [peer for peer in self.fleet.peers if peer is not broken]
        self.timed("an edit is live on the other peers", lambda: all(peer.probe() == version for peer in others),
                   BOUND_SECONDS, since=broken.down_since)

    def leader_hears_all(self) -> None:
        def is_complete() -> bool:
            leader = self.fleet.leader()
            return bool(leader and leader.metric("meshgate_config_followers") == self.peers and self.fleet.agreed())

        self.eventually("all peers agree, and the leader counts them as followers", is_complete, 20)


class Relay(RelayFault):
    """Invariant: the followers of a relay do not depend on it. Bound: an edit reaches them within 4 s."""

    help: Any = "freeze a relay, kill a relay and kill the leader: edits still reach all other peers in 4 s"
    order = 17
    peers = 7

    def run(self) -> None:
        self.leader_hears_all()
        relayed = self.peers - 1 - RELAYS
        self.eventually(f"{relayed} followers use a relay", lambda: self.fleet.leader().metric("meshgate_config_relayed_followers") == relayed, 10)
        frozen = self.busiest_relay()
        frozen.stop()
        self.broke(f"froze {frozen.node}, a relay, with SIGSTOP", *ledger.outage(frozen, "frozen"))
        self.edit_reaches_others(frozen)
        frozen.go_on()
        self.leader_hears_all()
        self.kill_and_restart(self.fleet.leader(), "the leader")
        self.kill_and_restart(self.busiest_relay(), "a relay")

    def kill_and_restart(self, peer: Any, role: str) -> None:
        peer.kill()
        self.broke(f"killed {peer.node}, {role}, with SIGKILL", *ledger.outage(peer))
        self.edit_reaches_others(peer)
        peer.start()
        self.leader_hears_all()
