"""Strangers who send nonsense to every port."""

import itertools
import os
import random
import socket
import time

from mesh import fleet, manifests
from mesh.fault import Fault


class Garbage(Fault):
    """Invariant: packets from strangers change nothing and stop nothing; by UDP they get no answer, whatever they
    are, by TCP a refusal at most."""

    help = "garbage by UDP and TCP at every port: nothing changes, no peer exits, and no UDP packet gets a reply"
    order = 45
    # Connections that hang until their deadlines.
    descriptor_slack = 64

    def run(self):
        seed = int.from_bytes(os.urandom(4), "big")
        dice = random.Random(seed)
        heads = [self.head(peer) for peer in self.fleet.peers]
        ends = time.monotonic() + 8
        sent = 0
        open_sockets = []
        stranger = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        stranger.bind(("127.0.0.1", 0))
        while time.monotonic() < ends:
            peer = dice.choice(self.fleet.peers)
            sent += 1
            packet = self.packet(dice)
            if dice.random() < 0.7:
                stranger.sendto(packet, (peer.address, fleet.TUNNEL_PORT))
                time.sleep(0.001)
            else:
                port = dice.choice([fleet.TUNNEL_PORT, fleet.SYNC_PORT, fleet.ADMIN_PORT, fleet.METRICS_PORT, manifests.PORT])
                open_sockets.append(self.tcp(peer, port, packet))
                if len(open_sockets) > 100:
                    open_sockets.pop(dice.randrange(100)).close()
        for each in open_sockets:
            each.close()
        answers = self.heard(stranger)
        self.broke(f"sent {sent:,} random UDP packets and TCP messages to all ports of the peers (random seed {seed})")
        self.must("no UDP packet gets a reply", answers == 0, f"{answers} replies")
        self.all_alive()
        self.none("no peer's configuration changes",
                  [peer.node for peer, head in zip(self.fleet.peers, heads) if self.head(peer) != head], f"{self.peers} peers")
        version = self.fleet.edit()
        self.timed("an edit is live on all peers", lambda: all(p.probe() == version for p in self.fleet.peers), 1)

    def packet(self, dice):
        """Noise, or noise behind something that looks right."""
        noise = dice.randbytes(dice.choice([1, 20, 100, 1200, 1400]))
        starts = [b"", b"\xc0\x00\x00\x00\x01\x08", b"\x40", b"\xff\x0a\x0b\x0c\x0d\x08", b"\x16\x03\x01\x02\x00\x01",
                  b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", b"GET / HTTP/1.1\r\n", b"\x00\x00\x12\x04\x00\x00\x00\x00\x00"]
        return dice.choice(starts) + noise

    def heard(self, stranger):
        """How many packets came to a socket."""
        stranger.settimeout(0.5)
        for count in itertools.count():
            try:
                stranger.recv(65_536)
            except socket.timeout:
                stranger.close()
                return count

    def tcp(self, peer, port, packet):
        """A connection that says something and stays."""
        stranger = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
        stranger.settimeout(0.2)
        try:
            stranger.connect((peer.edge if port == manifests.PORT else peer.address, port))
            stranger.send(packet)
        except OSError:
            pass
        return stranger
