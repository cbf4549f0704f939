"""An object that kills who applies it."""

import time

from mesh import manifests
from mesh.fault import Fault, Skipped

# The version of the probe route that kills.
DEADLY = 4711
# So many hold it back.
DEATHS = 2


class DeadlyRoute(Fault):
    """Invariant: what kills a process twice while it is applied is held back, alone: its last good version serves,
    also after another restart, and everything else goes on. Bound: ready 2 s after the last death."""

    help = "a route kills the peer that applies it: held back after two deaths, the old one serves (debug builds only)"
    order = 47

    def prepare(self):
        if self.fleet.world.kind != "debug":
            raise Skipped("only debug builds can be told to die of a route")

    def run(self):
        peer = self.fleet.followers()[0]
        others = [other for other in self.fleet.peers if other is not peer]
        peer.kill()
        self.fleet.env = {"MESHGATE_DEADLY": f"/v/{DEADLY}"}
        peer.start()
        self.wait("it is ready", peer.ready, 5)
        good = self.fleet.edit()
        self.wait("it serves the good version", lambda: peer.probe() == good, 5)
        peer.down_since, peer.up_since = time.monotonic(), None
        self.fleet.version = DEADLY - 1
        self.fleet.edit()
        self.wait("the others serve the new version", lambda: all(other.probe() == DEADLY for other in others), 5)
        self.wait("it dies of it", lambda: not peer.alive(), 10)
        deaths = 0
        while not peer.alive():
            deaths += 1
            self.check(len(peer.said("aborting on purpose")) == deaths, "it died of something else")
            self.check(deaths <= DEATHS, f"it is not held back after {DEATHS} deaths")
            peer.up_since = None
            peer.start()
            self.wait("it has the newest head, or dies again", lambda: not peer.alive() or self.fleet.agreed(), 10)
        self.bound(f"ready after {deaths} deaths", peer.up_since - peer.started, 2)
        for _ in range(2):
            self.check(peer.probe() == good, f"it serves {peer.probe()}, the last good version is {good}")
            self.check(peer.metric("meshgate_config_held_resources") == 1, "it does not hold one resource back")
            # Nothing but the disk says what served before.
            peer.kill()
            peer.start()
            self.wait("it is ready again", peer.ready, 5)
        self.fleet.put("beside.yaml", manifests.route("beside", "any"))
        version = self.fleet.edit()
        self.timed("the next version is live on all", lambda: all(p.probe() == version for p in self.fleet.peers), 2)
        self.only("a deadly route", self.load.failures(), lambda failure: failure.peer == peer.number
                  or failure.target in (f"on-{peer.number}", "any"))
