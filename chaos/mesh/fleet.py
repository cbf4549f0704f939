"""The peers: real processes, started, killed, stopped, asked."""

import http.client
import itertools
import json
import os
import shutil
import signal
import subprocess
import time

from mesh import cgroup, manifests
from testkit.polling import repeating
from testkit.process import stop

METRICS_PORT, ADMIN_PORT, SYNC_PORT, TUNNEL_PORT = 15020, 15000, 15444, 15443


class Peer:
    """One peer."""

    def __init__(self, fleet, number):
        self.fleet = fleet
        self.number = number
        self.node = f"node-{number}"
        self.process = None
        self.binary = fleet.world.binary
        # Further keys of its configuration, and a command that starts it.
        self.settings, self.wrapper = {}, []
        # Of the process that is there now.
        self.started = None
        # What it used before the fault; a later process may not use more.
        self.base = None
        # A moment from which requests that it had in hand may have failed.
        self.down_since = None
        self.up_since = None

    @property
    def address(self):
        """Its own address: everything but the Gateway."""
        return f"127.{self.number}.0.1"

    @property
    def edge(self):
        """Where it listens for the Gateway."""
        return f"127.{self.number}.1.1"

    @property
    def log(self):
        """Path of its log."""
        return os.path.join(self.fleet.folder, f"{self.node}.log")

    def start(self):
        """Starts a process."""
        wrapper = self.wrapper or cgroup.role_wrapper("gateway", self.node)
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                [*wrapper, self.binary, "run", "--with-parent", "--config", self.config()],
                stdin=subprocess.PIPE, stdout=log, stderr=log, env={**os.environ, "RUST_LOG": "info", **self.fleet.env})
        self.started = time.monotonic()

    def config(self):
        """Writes its configuration. JSON is YAML."""
        fleet = self.fleet
        path = os.path.join(fleet.folder, f"{self.node}.yaml")
        with open(path, "w", encoding="utf-8") as file:
            json.dump({
                "node": self.node, "number": self.number, "source": fleet.source, "run": fleet.run,
                "state": self.state, "seeds": [peer.number for peer in fleet.peers if peer is not self],
                "threads": 2, "debugHeaders": True, "drainSeconds": 2, **self.settings,
            }, file)
        return path

    @property
    def state(self):
        """Its folder for snapshots: one of its own, so that disks can break one by one."""
        return os.path.join(self.fleet.folder, "state", self.node)

    def snapshots(self):
        """Where exactly its snapshots lie: below the mesh's id and the node's name."""
        (mesh,) = os.listdir(self.state)
        return os.path.join(self.state, mesh, self.node)

    def kill(self):
        """kill -9, and waits until the kernel has cleaned up."""
        self.down_since, self.up_since = time.monotonic(), None
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()

    def stop(self):
        """SIGSTOP."""
        self.down_since, self.up_since = time.monotonic(), None
        stop(self.process)

    def go_on(self):
        """SIGCONT."""
        self.process.send_signal(signal.SIGCONT)
        self.up_since = time.monotonic()

    def alive(self):
        """The process is there."""
        return self.process is not None and self.process.poll() is None

    def get(self, path, timeout=1.0):
        """Asks its metrics port; (0, "") when it does not answer."""
        connection = http.client.HTTPConnection(self.address, METRICS_PORT, timeout=timeout)
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()
        except (OSError, http.client.HTTPException):
            return 0, ""
        finally:
            connection.close()

    def ready(self):
        """It says that it is ready."""
        if self.get("/readyz")[0] != 200:
            return False
        if self.down_since and self.up_since is None:
            self.up_since = time.monotonic()
        return True

    def metrics(self):
        """Its metrics by name with labels."""
        values = {}
        for line in self.get("/metrics")[1].splitlines():
            if line and not line.startswith("#"):
                name, _, value = line.rpartition(" ")
                values[name] = float(value)
        return values

    def metric(self, start):
        """The sum of all metrics whose name and labels start so."""
        return sum(value for name, value in self.metrics().items() if name.startswith(start))

    def head(self):
        """(epoch, rev) that it serves, or None."""
        metrics = self.metrics()
        epoch, rev = (metrics.get(f"meshgate_config_applied_{part}") for part in ("epoch", "rev"))
        return None if epoch is None or rev is None else (int(epoch), int(rev))

    def probe(self):
        """Which version of the probe route its edge serves; None without an answer."""
        connection = http.client.HTTPConnection(self.edge, manifests.PORT, timeout=1.0)
        try:
            connection.request("GET", "/", headers={"Host": "probe.chaos"})
            response = connection.getresponse()
            return int(response.getheader("location", "-1").rpartition("/")[2]) if response.status == 302 else None
        except (OSError, http.client.HTTPException):
            return None
        finally:
            connection.close()

    def usage(self):
        """(resident MB, descriptors) of the process."""
        with open(f"/proc/{self.process.pid}/statm", encoding="ascii") as file:
            resident = int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 1e6
        return resident, len(os.listdir(f"/proc/{self.process.pid}/fd"))

    def said(self, words):
        """Lines of its log that hold the words."""
        with open(self.log, encoding="utf-8", errors="replace") as file:
            return [line.rstrip() for line in file if words in line]


class Fleet:
    """All peers and what they share."""

    def __init__(self, world, folder, peers, routes):
        self.world = world
        self.folder = folder
        self.routes = routes
        self.source, self.run = os.path.join(folder, "source"), os.path.join(folder, "run")
        self.env = {}
        self.version = 0
        self.peers = [Peer(self, number) for number in range(1, peers + 1)]
        for path in (self.source, self.run):
            os.mkdir(path, 0o700)
        for peer in self.peers:
            os.makedirs(peer.state, 0o700)

    def write_source(self):
        """What the peers serve."""
        nodes = [(peer.number, peer.node) for peer in self.peers]
        for name, text in manifests.everything(nodes, self.routes).items():
            self.put(name, text)

    def put(self, name, text):
        """A file of the source, whole or not at all, as editors do."""
        aside = os.path.join(self.folder, f"aside-{name}")
        with open(aside, "w", encoding="utf-8") as file:
            file.write(text)
        os.rename(aside, os.path.join(self.source, name))

    def edit(self):
        """Changes the probe route; returns its new version."""
        self.version += 1
        self.put("probe.yaml", manifests.probe(self.version))
        return self.version

    def churn(self):
        """Changes a route all the time meanwhile, 50 times a second."""
        counter = itertools.count()
        return repeating(lambda: self.put("churn.yaml", manifests.probe(next(counter), "churn")), 0.02)

    def take_source(self):
        """The source directory is gone."""
        shutil.move(self.source, self.source + ".away")

    def bring_source(self):
        """And back."""
        shutil.move(self.source + ".away", self.source)

    def start(self):
        """Starts all."""
        for peer in self.peers:
            peer.start()

    def wait_ready(self, seconds=30):
        """Until all are ready and serve the same."""
        deadline = time.monotonic() + seconds * self.world.slack
        while not self.agreed():
            for peer in self.peers:
                if not peer.alive():
                    raise RuntimeError(f"{peer.node} ended while it started; the end of its log:\n{tail(peer.log)}")
            if time.monotonic() > deadline:
                raise RuntimeError("not ready in time: " + "; ".join(
                    f"{peer.node} at {peer.head()}: {peer.get('/readyz')[1].strip()}" for peer in self.peers))
            time.sleep(0.02)

    def agreed(self):
        """The head that all running peers serve, ready, with the same root; None if they don't."""
        running = [peer for peer in self.peers if peer.alive()]
        heads = {peer.head() for peer in running}
        if len(heads) != 1 or None in heads or not all(peer.ready() for peer in running):
            return None
        # Exit code 1: some peer is behind, divergent, or unreachable though it should not be.
        verdict = self.meshctl(running[0], "verify")
        verdicts = {peer["verdict"] for peer in verdict.get("peers", []) if peer["node"] in [p.node for p in running]}
        return heads.pop() if verdict and verdicts == {"same"} else None

    def meshctl(self, peer, *words):
        """What `meshctl` says about a peer, as JSON; empty without an answer."""
        done = subprocess.run(
            [self.world.meshctl, "--server", f"{peer.address}:{ADMIN_PORT}", "--timeout", "1s", "-o", "json", *words],
            stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, timeout=30, check=False)
        try:
            return json.loads(done.stdout)
        except ValueError:
            return {}

    def leader(self, asked=None):
        """The peer that leads, by another's word; None if there is none."""
        asked = asked or next(peer for peer in self.peers if peer.alive())
        node = self.meshctl(asked, "leader").get("node")
        return next((peer for peer in self.peers if peer.node == node), None)

    def followers(self):
        """Those that don't lead."""
        leader = self.leader()
        return [peer for peer in self.peers if peer is not leader]

    def note_base(self):
        """Memory and descriptors before the fault."""
        for peer in self.peers:
            peer.base = peer.usage()

    def over_base(self, megabytes, descriptors):
        """Where peers use more than they did before, restarted or not. Whoever leads takes more, and another one may
        lead now: the largest is compared with the largest, and so on."""
        alive = [peer for peer in self.peers if peer.base and peer.alive()]
        usages, found = [peer.usage() for peer in alive], []
        for index, (what, slack) in enumerate([("MB", megabytes), ("descriptors", descriptors)]):
            before = sorted((peer.base[index] for peer in alive), reverse=True)
            after = sorted((usage[index] for usage in usages), reverse=True)
            found += [f"{old:.0f} -> {new:.0f} {what}" for old, new in zip(before, after) if new > old + slack]
        return found

    def largest_usage(self):
        """The most that a peer used before the fault and uses now, in words."""
        alive = [peer for peer in self.peers if peer.base and peer.alive()]
        before, now = (map(max, zip(*usages)) for usages in ([p.base for p in alive], [p.usage() for p in alive]))
        return ", ".join(f"{old:.0f} -> {new:.0f} {what}" for old, new, what in zip(before, now, ["MB", "descriptors"]))

    def end(self):
        """Ends all, at once: nothing here is kept."""
        for peer in self.peers:
            if peer.alive():
                peer.process.kill()
                peer.process.wait()


def tail(path, lines=15):
    """The end of a file."""
    with open(path, encoding="utf-8", errors="replace") as file:
        return "".join(file.readlines()[-lines:])
