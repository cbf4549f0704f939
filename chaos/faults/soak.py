"""A long run of light traffic, edits and faults, to find leaks."""

from __future__ import annotations

import collections
import contextlib
import http.client
import itertools
import shutil
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from typing import Any

from faults.keys import RemoveKey
from mesh import ledger, manifests, net
from mesh.fault import Fault, Skipped
from mesh.fleet import Peer
from testkit import polling
from testkit.leaks import ALLOWANCE, Usage, usage
from testkit.tls import unverified_client

TCP_PORT = 8090
LISTENERS = f"""\
    - name: https
      port: {manifests.TLS_PORT}
      protocol: HTTPS
      tls: {{certificateRefs: [{{name: pair, namespace: vault}}]}}
    - {{name: tcp, port: {TCP_PORT}, protocol: TCP}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: TCPRoute
metadata: {{name: tcp, namespace: chaos}}
spec:
  parentRefs: [{{name: web, sectionName: tcp}}]
  rules: [{{backendRefs: [{{name: on-2, port: 80}}]}}]
"""
KINDS = ["HTTP/1.1 upload", "HTTP/1.1 over TLS", "TCP", "abandoned upload", "HTTP/2", "HTTP/2 over TLS"]
UPLOAD = bytes(200_000)


class Soak(Fault):
    """Invariant: the peers that are never restarted end with the memory and descriptors that they had after a warm-up,
    and no request between them fails. All faults hit the third peer."""

    fleet: Any
    load: Any
    help: Any = "traffic, edits and faults for the time of --soak: memory and descriptors end where they began"
    short = False
    order = 90
    period = 0.25
    bounded = False

    def prepare(self) -> None:
        if not (shutil.which("openssl") and shutil.which("curl")):
            raise Skipped("needs openssl and curl")
        *self.steady, self.victim = self.fleet.peers
        # A peer that becomes the leader takes more memory, so only one may lead.
        for peer in self.fleet.peers[1:]:
            peer.settings = {"roles": ["gateway"]}
        self.tls = unverified_client()
        self.seen: collections.Counter[str] = collections.Counter()
        self.errors: list[str] = []
        self.faults = [self.kill, self.stop, self.partition, self.block_udp, self.bad_manifest]
        self.fleet.put("grant.yaml", manifests.GRANT)
        self.fleet.put("secret.yaml", RemoveKey(self.folder).certificate())

    def run(self) -> None:
        self.fleet.put("00-gateway.yaml", manifests.HEAD + LISTENERS)
        self.edit()
        for peer, kind in itertools.product(self.steady, KINDS):
            self.wait(f"{kind} through {peer.node}", lambda p=peer, k=kind: not self.attempt(k, p, 2), 10)
        seconds, self.began = self.fleet.world.soak, time.monotonic()
        self.pause = min(10.0, seconds / 50)
        self.broke(f"for {seconds:g} s, in turn: killed {self.victim.node}, froze it, cut it off, blocked its UDP, and wrote an "
                   "invalid manifest", ledger.sent_to(self.victim, "which all faults hit"), ledger.forwarded_to(self.victim))
        self.mix(seconds / 5)
        base = self.settled("after the warm-up")
        for eighth in range(1, 9):
            if time.monotonic() - self.began < (until := seconds * (0.2 + eighth / 10)) or eighth == 1:
                self.mix(until)
                self.settled("meanwhile")

        def grown() -> list[str]:
            pairs = [(peer.node, base[peer.node], usage(peer.process.pid)) for peer in self.steady]
            return [f"{node}: {old} -> {new}" for node, old, new in pairs if new.exceeds(old)]

        # Idle connections to pods are closed after 30 s.
        found = polling.remaining(grown, 40 * self.slack, 0.5)
        end = self.settled("at the end")
        self.note(", ".join(f"{count} x {what}" for what, count in sorted(self.seen.items())))
        self.must(f"the other peers gain at most {ALLOWANCE}",
                  not found, "; ".join(found or (
                      f"{node} {used.mib - base[node].mib:+.1f} MiB, {used.descriptors - base[node].descriptors:+} descriptors"
                      for node, used in end.items())))
        self.none("no upload, TLS, TCP or HTTP/2 request between those peers fails", self.errors,
                  f"{sum(self.seen[kind] for kind in KINDS):,} requests")

    def undo(self) -> None:
        net.heal()

    def settled(self, when: str) -> dict[str, Usage]:
        """Measures the steady peers between two requests, and prints the result at once."""
        for peer in self.steady:
            self.check(peer.alive(), f"{peer.node} keeps running; observed: it has exited")
        with self.load.between_requests():
            usages = {peer.node: usage(peer.process.pid) for peer in self.steady}
        words = "; ".join(f"{node} {used}" for node, used in usages.items())
        print(f"  {time.monotonic() - self.began:5.0f} s  {when:<17}  {words}", flush=True)
        return usages

    def mix(self, until: float) -> None:
        """Runs rounds of all faults, at least one, until the soak is `until` seconds old."""
        with self.traffic():
            while True:
                for fault in self.faults:
                    fault()
                    self.seen[fault.__name__.replace("_", " ")] += 1
                    rested = time.monotonic() + self.pause
                    while time.monotonic() < rested:
                        self.edit()
                        time.sleep(min(1.0, self.pause))
                self.wait("traffic flows again", lambda: self.load.clean_for(0.6), 20)
                if time.monotonic() - self.began >= until:
                    return

    def edit(self) -> None:
        """Replaces a Service and its route by others of a new name, and waits until all peers serve the edit."""
        nodes = [(peer.number, peer.node) for peer in self.fleet.peers]
        self.fleet.put("passing.yaml", manifests.service(f"passing-{self.fleet.version}", nodes))
        version = self.fleet.edit()

        def served() -> bool:
            time.sleep(0.05)
            return all(peer.probe() == version for peer in self.fleet.peers)

        self.wait("all peers serve an edit", served, 20)
        self.seen["edit"] += 1

    def kill(self) -> None:
        self.victim.kill()
        self.victim.start()

    def stop(self) -> None:
        self.victim.stop()
        time.sleep(2)
        self.victim.go_on()

    def partition(self, what: str = "") -> None:
        net.begin()
        for peer in self.steady:
            net.cut(peer, self.victim, what)
        time.sleep(2)
        net.heal()

    def block_udp(self) -> None:
        self.partition("meta l4proto udp")

    def bad_manifest(self) -> None:
        """The next edit replaces it."""
        self.fleet.put("passing.yaml", "kind: [")
        time.sleep(0.2)

    @contextlib.contextmanager
    def traffic(self) -> Iterator[None]:
        """Meanwhile sends every kind of request through and to each steady peer, each on a new connection."""
        ended = threading.Event()

        def send() -> None:
            for peer, target, kind in itertools.cycle(itertools.product(self.steady, self.steady, KINDS)):
                if ended.wait(0.2):
                    return
                if error := self.attempt(kind, peer, target.number):
                    self.errors.append(f"{kind} by {peer.node} to on-{target.number}: {error}")
                self.seen[kind] += 1

        thread = threading.Thread(target=send, daemon=True)
        thread.start()
        try:
            yield
        finally:
            ended.set()
            thread.join()

    def attempt(self, kind: str, peer: Peer, pod: int) -> str:
        """Sends one request. Returns what was wrong, if anything."""
        host, name, timeout = f"on-{pod}.chaos", f"mixed-{next(self.load.ids)}", 10 * self.slack
        port = TCP_PORT if kind == "TCP" else manifests.TLS_PORT if kind.endswith("TLS") else manifests.PORT
        body = UPLOAD if kind == "HTTP/1.1 upload" else b""
        expected = f"{2 if kind == 'TCP' else pod} {name} {len(body)}"
        try:
            if kind == "abandoned upload":
                with socket.create_connection((peer.edge, port), timeout) as client:
                    client.sendall(f"PUT /{name} HTTP/1.1\r\nhost: {host}\r\ncontent-length: 100\r\n\r\nhalf".encode())
                    time.sleep(0.02)
                return ""
            if kind.startswith("HTTP/2"):
                scheme, flag = ("https", "--http2") if kind.endswith("TLS") else ("http", "--http2-prior-knowledge")
                expected += " over 2"
                got = subprocess.run(
                    ["curl", "-q", "-sSk", flag, "--noproxy", "*", "--max-time", f"{timeout:g}", "--resolve",
                     f"{host}:{port}:{peer.edge}", "-w", " over %{http_version}", f"{scheme}://{host}:{port}/{name}"],
                    stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False).stdout
            else:
                with contextlib.closing(http.client.HTTPConnection(peer.edge, port, timeout=timeout)) as connection:
                    connection.connect()
                    if kind.endswith("TLS"):
                        connection.sock = self.tls.wrap_socket(connection.sock, server_hostname=host)
                    connection.request("PUT", f"/{name}", body, {"Host": host})
                    got = connection.getresponse().read().decode()
        except (OSError, http.client.HTTPException) as error:
            return repr(error)
        return "" if got == expected else f"got {got!r}"
