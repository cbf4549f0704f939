"""A runtime that stands still."""

import time

from mesh.fault import Fault, Skipped


class StallRuntime(Fault):
    """Invariant: a runtime that stands still ends its process, which restarts from disk. Bound: 6 s."""

    help = "a runtime of a peer stands still: the process ends in 6 s (debug builds only)"
    order = 46
    bounded = False

    def prepare(self):
        if self.fleet.world.kind != "debug":
            raise Skipped("only debug builds can be told to stand still")

    def run(self):
        peer = self.fleet.followers()[0]
        peer.kill()
        self.fleet.env = {"MESHGATE_STALL": "tunnel"}
        peer.start()
        self.fleet.env = {}
        self.wait("it stands still", lambda: peer.said("is stalling on purpose"), 10)
        stalled = time.monotonic()
        self.wait("the process ends", lambda: not peer.alive(), 10)
        took = time.monotonic() - stalled
        self.note(f"it ended after {took:.1f} s with exit code {peer.process.returncode}")
        self.check(took <= 6.0 and peer.process.returncode == 70, "not in 6 s with code 70")
        peer.start()
        self.wait("it is ready again", peer.ready, 5)
        self.only("a stalled tunnel", self.load.failures(), lambda failure: failure.peer == peer.number
                  or failure.target in (f"on-{peer.number}", "any"))
