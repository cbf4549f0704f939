"""Disks that are full, read-only, slow, or hold nonsense."""

import os
import random
import shutil
import subprocess
import time

from mesh import ledger
from mesh.fault import Fault, Skipped

RAISED, CLEARED = "the peer raises the alarm meshgate_config_persist_failed", "the alarm ends"


class CorruptSnapshots(Fault):
    """Invariant: what is damaged on disk is noticed and never served. Bound: ready in 2 s, with the newest head."""

    help = "kill -9 a peer and corrupt its files: it is ready in 2 s, and serves the newest configuration"
    order = 30

    def damage(self, path, how, dice):
        """Changes one file."""
        size = os.path.getsize(path)
        if how == "truncated":
            os.truncate(path, dice.randrange(max(size, 1)))
        elif how == "emptied":
            os.truncate(path, 0)
        elif how == "half written":
            with open(path, "r+b") as file:
                file.seek(size // 2)
                file.write(os.urandom(size - size // 2))
        elif size:
            with open(path, "r+b") as file:
                at = dice.randrange(size)
                file.seek(at)
                byte = file.read(1)[0]
                file.seek(at)
                file.write(bytes([byte ^ (1 << dice.randrange(8))]))

    def run(self):
        seed = int.from_bytes(os.urandom(4), "big")
        dice = random.Random(seed)
        peer = self.fleet.followers()[0]
        slowest = 0.0
        self.broke(f"killed {peer.node} 10 times with SIGKILL; before each restart, truncated, emptied, half overwrote or "
                   f"flipped a bit in one or all of its stored files (random seed {seed})",
                   ledger.sent_to(peer, "which was killed 10 times"), ledger.forwarded_to(peer, "POST"))
        for how in ["bit flipped", "truncated", "emptied", "half written", "bit flipped"]:
            for victims in ["one", "all"]:
                version = self.fleet.edit()
                self.wait("the edit is live", lambda: peer.probe() == version, 5)
                peer.kill()
                files = [os.path.join(folder, name) for folder, _, names in os.walk(peer.snapshots()) for name in names]
                self.check(files, "the peer stores its configuration; observed: no files")
                for path in files if victims == "all" else [dice.choice(files)]:
                    self.damage(path, how, dice)
                peer.start()
                took = self.wait(f"with {victims} of {[os.path.basename(f) for f in files]} {how}, it is ready",
                                 lambda: peer.ready() and time.monotonic() - peer.started, 10)
                slowest = max(slowest, took)
                self.wait("it serves the newest edit", lambda: peer.probe() == version, 2)
        self.bound("it serves the newest edit after every restart, and the slowest restart is ready", slowest, 2)


class OwnDisk(Fault):
    """A peer's state on a file system of its own."""

    file_system = ["-t", "tmpfs", "-o", "size=4m", "none"]

    def prepare(self):
        self.victim = self.fleet.peers[-1]
        subprocess.run(["mount", *self.file_system, self.victim.state], check=True)

    def undo(self):
        subprocess.run(["umount", "--lazy", self.victim.state], check=False)

    def edits(self, count):
        """Edits that each go live on all in time."""
        slowest = 0.0
        for _ in range(count):
            since, version = time.monotonic(), self.fleet.edit()
            self.wait(f"edit {version} is live on all peers", lambda: all(p.probe() == version for p in self.fleet.peers), 5)
            slowest = max(slowest, time.monotonic() - since)
        return slowest

    def edits_go_on(self, count):
        """The same, and reports it."""
        self.must(f"each of {count} edits is live on all peers within {5 * self.slack:g} s", True,
                  f"the slowest took {self.edits(count) * 1000:.0f} ms")

    def alarm(self):
        """The victim says that it can't keep its configuration."""
        return self.victim.metric("meshgate_config_persist_failed") == 1

    def goes_on(self):
        """Traffic and applies go on, and the alarm is raised."""
        since = time.monotonic()
        self.edits_go_on(5)
        self.timed(RAISED, self.alarm, 10, since=since)
        self.edits_go_on(5)


class FullDisk(OwnDisk):
    """Invariant: a full disk stops neither traffic nor applies; an alarm is raised, and ends with the fault."""

    help = "a peer's disk is full: traffic and edits go on, an alarm is raised, and ends"
    order = 31

    def run(self):
        ballast = os.path.join(self.victim.state, "ballast")
        with open(ballast, "wb", buffering=0) as file:
            try:
                while True:
                    file.write(bytes(4096))
            except OSError:
                pass
        self.broke(f"filled the disk of {self.victim.node}")
        self.goes_on()
        os.unlink(ballast)
        self.did("freed the space")
        self.timed(CLEARED, lambda: not self.alarm(), 10)


class ReadOnlyDisk(OwnDisk):
    """Invariant: the same for a file system that became read-only; and a start from it works."""

    help = "a peer's disk becomes read-only: traffic and edits go on, and the peer can start from that disk"
    order = 32

    def remount(self, how):
        """`ro` is refused as long as a file is open for writing: then the folder is covered by a read-only view."""
        done = subprocess.run(["mount", "-o", f"remount,{how}", self.victim.state], stderr=subprocess.PIPE, check=False)
        return done.returncode == 0

    def run(self):
        self.edits(3)
        if self.remount("ro"):
            self.broke(f"made the disk of {self.victim.node} read-only")
        else:
            # Files open for writing keep it writable: the next process finds it read-only.
            self.victim.kill()
            self.check(self.remount("ro"), "the script could not make the disk read-only")
            self.victim.start()
            self.broke(f"killed {self.victim.node} with SIGKILL, made its disk read-only, and started it again",
                       *ledger.outage(self.victim))
            self.timed("it is ready from the read-only disk", self.victim.ready, 2, since=self.victim.started)
        self.edits_go_on(5)
        self.timed(RAISED, self.alarm, 10)
        self.check(self.remount("rw"), "the script could not make the disk writable")
        self.did("made the disk writable")
        self.timed(CLEARED, lambda: not self.alarm(), 10)


class SlowDisk(OwnDisk):
    """Invariant: an fsync that hangs for 5 s delays neither traffic nor applies; an alarm is raised, and ends."""

    help = "writes to a peer's disk hang for 5 s: traffic and edits go on, an alarm is raised, and ends"
    order = 33
    frozen = False

    def prepare(self):
        image = os.path.join(self.folder, "disk.img")
        with open(image, "wb") as file:
            file.truncate(32 * 1024 * 1024)
        if not (shutil.which("mkfs.ext4") and shutil.which("fsfreeze")):
            raise Skipped("needs mkfs.ext4 (e2fsprogs) and fsfreeze (util-linux)")
        subprocess.run(["mkfs.ext4", "-q", "-F", image], check=True)
        self.file_system = ["-o", "loop", image]
        try:
            super().prepare()
        except subprocess.CalledProcessError:
            raise Skipped("the kernel mounts no loop devices") from None

    def freeze(self, frozen):
        """Stops or lets go all writes."""
        done = subprocess.run(["fsfreeze", "--freeze" if frozen else "--unfreeze", self.victim.state], check=False)
        self.frozen = frozen and done.returncode == 0
        return done.returncode == 0

    def run(self):
        self.edits(3)
        if not self.freeze(True):
            raise Skipped("the file system can't be frozen")
        self.broke(f"froze the file system of {self.victim.node} for 5 s, so that its writes hang")
        began = time.monotonic()
        done, alarmed = 0, None
        while time.monotonic() < began + 5:
            self.edits(1)
            done += 1
            if alarmed is None and self.alarm():
                alarmed = time.monotonic() - began
        self.check(self.freeze(False), "the script could not unfreeze the file system")
        self.must("at least 5 edits go live on all peers meanwhile", done >= 5, done)
        self.check(alarmed is not None, f"{RAISED}; observed: no alarm")
        self.bound(RAISED, alarmed, 4)
        self.did("unfroze the file system")
        self.edits_go_on(3)
        self.timed(CLEARED, lambda: not self.alarm(), 2)

    def undo(self):
        if self.frozen:
            self.freeze(False)
        self.fleet.end()
        super().undo()
