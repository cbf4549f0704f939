"""An object that kills who applies it."""

import time

from mesh import ledger, manifests
from mesh.fault import Fault, Skipped

# The version of the probe route that kills.
DEADLY = 4711
# So many hold it back.
DEATHS = 2


class DeadlyRoute(Fault):
    """Invariant: what kills a process twice while it is applied is held back, alone: its last good version serves,
    also after another restart, and everything else goes on. Bound: ready 2 s after the last death."""

    help = "a route crashes the peer that applies it: it is quarantined after two crashes (debug builds only)"
    order = 47

    def prepare(self):
        if self.fleet.world.kind != "debug":
            raise Skipped("only debug builds can be told to crash on a route")

    def run(self):
        peer = self.fleet.followers()[0]
        others = [other for other in self.fleet.peers if other is not peer]
        peer.kill()
        self.fleet.env = {"MESHGATE_DEADLY": f"/v/{DEADLY}"}
        peer.start()
        self.broke(f"restarted {peer.node} so that one version of a route crashes it",
                   ledger.sent_to(peer, "which crashed and restarted"), ledger.forwarded_to(peer))
        self.wait("it is ready", peer.ready, 5)
        good = self.fleet.edit()
        self.wait("it serves the good version", lambda: peer.probe() == good, 5)
        peer.down_since, peer.up_since = time.monotonic(), None
        self.fleet.version = DEADLY - 1
        self.fleet.edit()
        self.did(f"published that version, and restarted {peer.node} after each crash")
        self.eventually("the other peers serve the new version", lambda: all(other.probe() == DEADLY for other in others), 5)
        self.eventually(f"{peer.node} crashes", lambda: not peer.alive(), 10)
        deaths = 0
        while not peer.alive():
            deaths += 1
            self.check(len(peer.said("aborting on purpose")) == deaths, "only the route crashes it; observed: an exit that its log does not explain")
            self.check(deaths <= DEATHS, f"the route is quarantined after {DEATHS} crashes; observed: crash number {deaths}")
            peer.up_since = None
            peer.start()
            self.wait("it has the newest revision or crashes again", lambda: not peer.alive() or self.fleet.agreed(), 10)
        self.bound(f"after {deaths} crashes it is ready", peer.up_since - peer.started, 2)
        for _ in range(2):
            served, held = peer.probe(), peer.metric("meshgate_config_held_resources")
            self.must(f"it quarantines only that route and serves its last good version, {good}", served == good and held == 1,
                      f"{held:.0f} quarantined, version {served}")
            # Nothing but the disk says what served before.
            peer.kill()
            peer.start()
            self.did(f"killed {peer.node} and started it again")
            self.wait("it is ready again", peer.ready, 5)
        self.fleet.put("beside.yaml", manifests.route("beside", "any"))
        version = self.fleet.edit()
        self.timed("the route's next version is live on all peers", lambda: all(p.probe() == version for p in self.fleet.peers), 2)
