"""What every fault is: an invariant, a bound, a fleet under load, and figures."""

import time

import transcript
from mesh import ledger
from mesh.fleet import Fleet
from mesh.load import PERIOD, Load


class Broken(Exception):
    """What must stay true did not."""


class Skipped(Exception):
    """This machine can't do it; says why."""


class Fault:
    """A fault. Subclasses say what it is in `help`, do it in `run`, and check it there."""

    help = None
    # Part of --short.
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
    # How long they may take to return.
    release_seconds = 10

    def __init__(self, folder):
        self.folder = folder
        # The requests that may fail, see `ledger`. All others must succeed.
        self.allowances = []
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
            self.did(f"started {self.peers} peers and {len(self.load.clients)} clients, which keep sending GETs and POSTs "
                     "through every peer to a pod on every node")
            try:
                self.run()
                self.after()
            except Broken as broken:
                transcript.line("FAIL", str(broken))
                self.account()
                raise
            if unexpected := self.account():
                raise Broken(unexpected)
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
        self.eventually("afterwards all clients get responses, with no failure for 0.5 s,", lambda: self.load.clean_for(0.5), 10)
        self.eventually("all peers are ready and serve the same configuration", self.fleet.agreed, 10)
        wrong, twice = self.load.wrong(), self.load.twice()
        self.none("no client gets a response from the wrong pod or for another request", wrong,
                  f"{self.load.total() + len(wrong):,} responses")
        self.none("no POST reaches a pod twice", twice, f"{len(self.load.pods.posts):,} POSTs")
        if self.bounded:
            self.back_to_base()

    def account(self):
        """Prints what became of all requests; returns the broken expectation, if there is one."""
        return ledger.report(self.load.successes + self.load.failures(), self.allowances)

    def back_to_base(self):
        """Memory and descriptors of all peers."""
        def over():
            return self.fleet.over_base(self.memory_slack_mb, self.descriptor_slack)
        deadline = time.monotonic() + self.release_seconds
        while (found := over()) and time.monotonic() < deadline:
            time.sleep(0.2)
        self.must(f"no peer keeps more than {self.memory_slack_mb} MB or {self.descriptor_slack} file descriptors extra",
                  not found, ", ".join(found) or self.fleet.largest_usage())

    def broke(self, words, *allowances):
        """Reports the fault, and which requests it is expected to fail."""
        transcript.line("broke", words)
        self.allowances += allowances

    def did(self, words):
        """Reports a step that is not a fault."""
        transcript.line("did", words)

    def note(self, words):
        """Something that was measured."""
        transcript.line("saw", words)

    def check(self, true, words):
        """Fails with these words."""
        if not true:
            raise Broken(words)

    def must(self, rule, holds, observed):
        """Reports an expectation with the observation; fails unless it holds."""
        self.check(holds, transcript.finding(rule, observed))
        transcript.line("held", transcript.finding(rule, observed))

    def none(self, rule, found, among):
        """Reports the exceptions to a rule, among for example "3 peers"; fails if there is one."""
        self.must(rule, not found, "\n".join([f"{len(found):,} exceptions among {among}", *map(str, found[:3])]))

    def all_alive(self):
        """Fails if a peer has exited."""
        self.none("no peer exits", [peer.node for peer in self.fleet.peers if not peer.alive()], f"{self.peers} peers")

    def bound(self, what, seconds, limit):
        """Notes a time and fails above its limit."""
        allowed = limit * self.slack
        self.must(f"{what} within {allowed:g} s", seconds <= allowed, transcript.duration(seconds))

    def wait(self, what, look, seconds, limit=None):
        """Waits until `look` returns something; fails after `seconds`, and names `limit` as the time allowed."""
        deadline = time.monotonic() + seconds * self.slack
        while True:
            found = look()
            if found:
                return found
            if time.monotonic() > deadline:
                raise Broken(transcript.finding(f"{what} within {(limit or seconds) * self.slack:g} s",
                                                f"still not after {seconds * self.slack:g} s"))
            time.sleep(0.005)

    def eventually(self, what, look, seconds):
        """As `wait`, and reports how long it took."""
        started = time.monotonic()
        self.wait(what, look, seconds)
        self.must(f"{what} within {seconds * self.slack:g} s", True, transcript.duration(time.monotonic() - started))

    def ready_times(self, peers):
        """How long each took from its start until it was ready, by node; fails when one does not get there."""
        took, deadline = {}, time.monotonic() + 20 * self.slack
        while len(took) < len(peers):
            for peer in peers:
                if peer.node not in took and peer.ready():
                    took[peer.node] = time.monotonic() - peer.started
                elif peer.node not in took and time.monotonic() > deadline:
                    raise Broken(transcript.finding(f"{peer.node} gets ready", peer.get("/readyz")[1].strip() or "no response"))
        return took

    def head(self, peer):
        """What the peer serves; waits for an answer."""
        return self.wait(f"{peer.node} reports its revision", peer.head, 5)

    def timed(self, what, look, limit, since=None):
        """Waits, notes how long it took, fails above the limit."""
        started = time.monotonic() if since is None else since
        # Waits a little longer than allowed, so that the figure is known.
        found = self.wait(what, look, 2 * limit + 2, limit)
        self.bound(what, time.monotonic() - started, limit)
        return found

    def moved_on(self, rule, peers, before, holds):
        """Reports how the (epoch, revision) of the peers has changed; fails unless `holds` for each new one."""
        heads = [self.head(peer) for peer in peers]
        now = " and ".join(f"epoch {epoch} revision {rev}" for epoch, rev in sorted(set(heads)))
        self.must(rule, all(map(holds, heads)), f"epoch {before[0]} revision {before[1]} before, {now} now")
