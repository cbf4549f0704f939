"""What every fault is: an invariant, a bound, a fleet under load, and figures."""

import time

from mesh.fleet import Fleet
from mesh.load import PERIOD, Load


class Broken(Exception):
    """What must stay true did not."""


class Skipped(Exception):
    """This machine can't do it; says why."""


class Fault:
    """A fault. Subclasses say what it is in `help`, do it in `run`, and check it there."""

    help = None
    # Part of every build's run.
    short = True
    # Lower runs earlier.
    order = 50
    peers = 3
    # HTTPRoutes beside those that the load needs.
    routes = 0
    # Seconds between two requests of each client.
    period = PERIOD
    # Memory and descriptors must return to where they were.
    bounded = True
    # How much more memory is no leak: allocators keep some.
    memory_slack_mb = 40
    descriptor_slack = 16

    def __init__(self, folder):
        self.folder = folder
        self.measured = []
        self.slack = 1.0
        self.fleet = None
        self.load = None

    @classmethod
    def name(cls):
        """As it is called on the command line."""
        words = "".join(f"-{c.lower()}" if c.isupper() else c for c in cls.__name__)
        return words.lstrip("-")

    def everything(self, world):
        """Fleet, load, the fault, and whether all is well again."""
        self.slack = world.slack
        self.fleet = Fleet(world, self.folder, self.peers, self.routes)
        try:
            self.prepare()
            self.fleet.write_source()
            self.fleet.start()
            self.fleet.wait_ready()
            self.load = Load(self.fleet, self.period)
            self.load.start()
            self.load.settle()
            self.fleet.note_base()
            self.run()
            self.after()
        finally:
            if self.load:
                self.load.stop()
            self.undo()
            self.fleet.end()

    def prepare(self):
        """Before anything is started."""

    def run(self):
        """The fault itself, and its checks."""
        raise NotImplementedError

    def undo(self):
        """Whatever happened: undoes what would outlive the fault."""

    def after(self):
        """What holds after every fault."""
        self.wait("traffic flows again", lambda: self.load.clean_for(0.5), 10)
        heads = self.wait("all peers serve the same", self.fleet.agreed, 10)
        wrong, twice = self.load.wrong(), self.load.twice()
        self.check(not wrong, f"wrong answers: {wrong[:3]}")
        self.check(not twice, f"requests that a pod received twice: {twice[:3]}")
        self.note(f"{self.load.total()} requests, {len(self.load.failures())} failed; all peers at {heads}")
        if self.bounded:
            self.back_to_base()

    def back_to_base(self):
        """Memory and descriptors of all peers."""
        def over():
            return self.fleet.over_base(self.memory_slack_mb, self.descriptor_slack)
        deadline = time.monotonic() + 10
        while (found := over()) and time.monotonic() < deadline:
            time.sleep(0.2)
        self.check(not found, f"not back to base: {found}")

    def note(self, words):
        """Something that was measured."""
        self.measured.append(words)

    def check(self, true, words):
        """Fails with these words."""
        if not true:
            raise Broken(words)

    def bound(self, what, seconds, limit):
        """Notes a time and fails above its limit."""
        allowed = limit * self.slack
        self.note(f"{what}: {seconds * 1000:.0f} ms (bound {allowed * 1000:.0f} ms)")
        self.check(seconds <= allowed, f"{what} took {seconds:.3f} s, the bound is {allowed:g} s")

    def wait(self, what, look, seconds):
        """Waits until `look` returns something; fails after the limit."""
        deadline = time.monotonic() + seconds * self.slack
        while True:
            found = look()
            if found:
                return found
            if time.monotonic() > deadline:
                raise Broken(f"not within {seconds * self.slack:g} s: {what}")
            time.sleep(0.005)

    def ready_times(self, peers):
        """How long each took from its start until it was ready, by node; fails when one does not get there."""
        took, deadline = {}, time.monotonic() + 20 * self.slack
        while len(took) < len(peers):
            for peer in peers:
                if peer.node not in took and peer.ready():
                    took[peer.node] = time.monotonic() - peer.started
                elif peer.node not in took and time.monotonic() > deadline:
                    raise Broken(f"{peer.node} does not get ready: {peer.get('/readyz')[1].strip()}")
        return took

    def head(self, peer):
        """What the peer serves; waits for an answer."""
        return self.wait(f"{peer.node} answers", peer.head, 5)

    def timed(self, what, look, limit, since=None):
        """Waits, notes how long it took, fails above the limit."""
        started = time.monotonic() if since is None else since
        # Waits a little longer than allowed, so that the figure is known.
        found = self.wait(what, look, 2 * limit + 2)
        self.bound(what, time.monotonic() - started, limit)
        return found

    def only(self, what, failures, allowed):
        """Fails when there are failures that are not allowed."""
        others = [failure for failure in failures if not allowed(failure)]
        self.note(f"{what}: {len(failures)} requests failed, {len(others)} of them should not have")
        self.check(not others, f"{what}: {len(others)} requests failed that should not have: "
                   + "; ".join(map(str, others[:5])))
