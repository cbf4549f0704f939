"""The source directory: unreadable, emptied, replaced by an older one."""

import os
import shutil
import time

from mesh import manifests
from mesh.fault import Fault


class Source(Fault):
    """What faults of the source have in common."""

    def unharmed(self, seconds):
        """All goes on with the last good configuration for a while."""
        rev = self.head(self.fleet.peers[0])
        time.sleep(seconds)
        self.moved_on(f"the configuration stays the same for {seconds} s", self.fleet.peers, rev, lambda head: head == rev)

    def heals(self):
        """Edits go live again."""
        since = time.monotonic()
        version = self.fleet.edit()
        self.timed("an edit is live on all peers", lambda: all(p.probe() == version for p in self.fleet.peers), 10, since)


class TakeSource(Source):
    """Invariant: an absent directory is never an empty one."""

    help = "the source directory vanishes, then comes back: nothing is withdrawn, edits go on"
    order = 40

    def run(self):
        self.fleet.take_source()
        self.broke("removed the directory of manifests")
        self.unharmed(3)
        self.fleet.bring_source()
        self.did("put the directory back")
        self.heals()


class EmptyFiles(Source):
    """Invariant: a file that is empty, cut off or no YAML keeps its last good objects."""

    help = "a manifest is emptied, truncated or made invalid: its last good objects stay"
    order = 41

    def run(self):
        path = os.path.join(self.fleet.source, "on-1.yaml")
        with open(path, encoding="utf-8") as file:
            good = file.read()
        for bad in ["", good[: good.index("addressType") + 5], "\x00\xff nonsense", "]]]\n---\n{{{"]:
            # Written in place, as a careless editor does.
            with open(path, "w", encoding="latin-1") as file:
                file.write(bad)
            self.broke(f"overwrote the manifest of a route in use with {len(bad)} bytes: {bad[:20]!a}{'...' * (len(bad) > 20)}")
            time.sleep(0.7)
        self.fleet.put("on-1.yaml", good)
        self.did("restored the file")
        self.heals()


class OldSource(Source):
    """Invariant: an older source becomes a new rev, never a lower one."""

    help = "the source is replaced by an older copy: it is published as a new revision"
    order = 42

    def run(self):
        old = os.path.join(self.folder, "old")
        shutil.copytree(self.fleet.source, old)
        version = 0
        for _ in range(5):
            version = self.fleet.edit()
            self.wait("an edit is live on all", lambda: all(p.probe() == version for p in self.fleet.peers), 5)
        before = self.head(self.fleet.peers[0])
        os.rename(self.fleet.source, self.fleet.source + ".new")
        os.rename(old, self.fleet.source)
        self.broke("replaced the directory of manifests with a copy from 5 edits earlier")
        self.timed("all peers serve the old copy", lambda: all(p.probe() == 0 for p in self.fleet.peers), 10)
        self.moved_on("the revision goes up on all peers", self.fleet.peers, before, lambda head: head > before)
        self.heals()


class Poison(Source):
    """Invariant: a bad object affects itself only. Bound: the good one beside it is live at once."""

    help = "invalid routes among valid ones: the others keep working, and no peer exits"
    order = 43

    def run(self):
        bad = ["spec: 5", "spec: {parentRefs: [{name: web}], rules: [{matches: [{path: {type: RegularExpression, value: '(a*)*(('}}]}]}",
               "spec: {parentRefs: [{name: web}], hostnames: ['*.*.*'], rules: [{backendRefs: [{name: gone, port: 99999}]}]}",
               "spec: {parentRefs: [{name: web, namespace: " + "x" * 70_000 + "}]}"]
        for index, spec in enumerate(bad):
            self.fleet.put(f"bad-{index}.yaml", "apiVersion: gateway.networking.k8s.io/v1\nkind: HTTPRoute\n"
                           f"metadata: {{name: bad-{index}, namespace: chaos}}\n{spec}\n---\n" + manifests.route(f"beside-{index}", "any"))
        self.broke(f"added {len(bad)} invalid HTTPRoutes, each in a file with a valid one")
        self.heals()
        self.all_alive()
