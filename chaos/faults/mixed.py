"""A mesh of released and new peers, with relays, while routes and endpoints keep changing."""

import copy
import itertools
import random
from typing import Any

from faults.relay import RELAYS, RelayFault
from mesh import ledger, manifests
from mesh.fault import Skipped
from testkit.polling import repeating

# Besides the first two peers, which are the reconcilers.
RELEASED_GATEWAYS = 2
SERVICES, ENDPOINTS = 20, 30
CHANGE_SECONDS = 0.05


class MixedVersions(RelayFault):
    """Invariant: peers of both versions follow a leader of either, and reach its digest. Bound: as for a relay."""

    help: Any = "peers of --old-bin beside new ones under churn: either version leads, a relay dies, and peers are upgraded and rolled back"
    short = False
    order = 18
    peers = 9

    def prepare(self) -> None:
        if not self.fleet.world.old_binary:
            raise Skipped("needs --old-bin")
        super().prepare()
        self.new_reconciler, self.old_reconciler, *self.gateways = self.fleet.peers
        for peer in self.gateways:
            peer.settings = {"roles": ["gateway"]}
        for peer in (self.old_reconciler, *self.gateways[:RELEASED_GATEWAYS]):
            peer.binary = self.fleet.world.old_binary
        self.random, self.changes = random.Random(1), itertools.count(1)

    def replace_endpoint(self) -> None:
        """No request goes to these Services."""
        name = f"churned-{self.random.randrange(SERVICES)}"
        numbers = self.random.sample(range(100, 101 + ENDPOINTS), ENDPOINTS)
        self.fleet.put(f"{name}.yaml", manifests.service(name, [(number, f"far-{number}") for number in sorted(numbers)]))
        next(self.changes)

    def restart(self, peer: Any, role: str, binary: str | None = None) -> None:
        """Kills a peer and starts it again amid changes. The peers can agree only once the changes have stopped."""
        with self.fleet.churn(), repeating(self.replace_endpoint, CHANGE_SECONDS):
            peer.kill()
            # A peer knows only its latest outage, and it may be killed again.
            outage = copy.copy(peer)
            self.broke(f"killed {peer.node}, {role}, with SIGKILL", *ledger.outage(outage))
            self.edit_reaches_others(peer)
            peer.binary = binary or peer.binary
            peer.start()
            self.eventually(f"{peer.node} is ready", peer.ready, 10)
            outage.up_since = peer.up_since
            version = self.fleet.edit()
            self.eventually("the next edit is live on all peers", lambda: all(it.probe() == version for it in self.fleet.peers), 10)
            self.eventually("all clients get responses for 2 s", lambda: self.load.clean_for(2), 20)
        self.leader_hears_all()

    def run(self) -> None:
        world = self.fleet.world
        self.leader_hears_all()
        if self.fleet.leader() is self.new_reconciler:
            self.restart(self.new_reconciler, "the new leader")
        self.check(self.fleet.leader() is self.old_reconciler, "the released reconciler does not lead")
        self.restart(self.gateways[-1], "a new gateway under the released leader")
        self.restart(self.old_reconciler, "the released leader")
        self.check(self.fleet.leader() is self.new_reconciler, "the new reconciler does not lead")
        relayed = len(self.gateways) - RELEASED_GATEWAYS - RELAYS
        self.eventually(f"{relayed} new gateways use a relay", lambda: self.new_reconciler.metric("meshgate_config_relayed_followers") == relayed, 20)
        self.restart(self.busiest_relay(), "a relay")
        self.restart(self.gateways[0], "a released gateway, for an upgrade", world.binary)
        self.restart(self.busiest_relay(), "a relay, for a rollback", world.old_binary)
        self.restart(self.new_reconciler, "the new leader")
        rejected = [peer.node for peer in self.fleet.peers if peer.metric("meshgate_config_rejected_total") > peer.metric(
            'meshgate_config_rejected_total{reason="stale"')]
        self.none("no peer has rejected an update, other than a stale one", rejected, f"{self.peers} peers")
        self.note(f"endpoints were replaced {next(self.changes) - 1} times")
