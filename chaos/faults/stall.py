"""A runtime that stands still."""

import time

from mesh import ledger
from mesh.fault import Fault, Skipped


class StallRuntime(Fault):
    """Invariant: a runtime that stands still ends its process, which restarts from disk. Bound: 6 s."""

    help = "a runtime of a peer stalls: the watchdog ends the process in 6 s (debug builds only)"
    order = 46
    bounded = False

    def prepare(self):
        if self.fleet.world.kind != "debug":
            raise Skipped("only debug builds can be told to stall")

    def run(self):
        peer = self.fleet.followers()[0]
        peer.kill()
        self.fleet.env = {"MESHGATE_STALL": "tunnel"}
        peer.start()
        self.fleet.env = {}
        self.broke(f"restarted {peer.node} with a tunnel runtime that stalls",
                   ledger.sent_to(peer, "which stalled and restarted"), ledger.forwarded_to(peer))
        self.wait("the runtime stalls", lambda: peer.said("is stalling on purpose"), 10)
        stalled = time.monotonic()
        self.wait("the process ends", lambda: not peer.alive(), 10)
        took = time.monotonic() - stalled
        self.must("the process exits with code 70 within 6 s", took <= 6.0 and peer.process.returncode == 70,
                  f"code {peer.process.returncode} after {took:.1f} s")
        peer.start()
        self.did(f"started {peer.node} again, without the stall")
        self.eventually("it is ready again", peer.ready, 5)
