"""Private keys whose grant or Secret goes."""

import os
import shutil
import socket
import ssl
import subprocess

from mesh import manifests
from mesh.fault import Fault, Skipped


class RemoveKey(Fault):
    """Invariant: a removed grant or Secret takes the private key with it, from memory and tmpfs of all peers.
    Bound: 1 s, as for any edit."""

    help = "a ReferenceGrant, then a Secret is removed: its private key is gone from all peers in 1 s"
    order = 44

    def prepare(self):
        if not shutil.which("openssl"):
            raise Skipped("needs openssl, for a certificate")

    def certificate(self):
        """A Secret with a new certificate."""
        key, certificate = (os.path.join(self.folder, name) for name in ("key.pem", "certificate.pem"))
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                        "-subj", "/CN=tls.chaos", "-days", "2", "-keyout", key, "-out", certificate],
                       check=True, stderr=subprocess.DEVNULL)
        with open(key, encoding="ascii") as one, open(certificate, encoding="ascii") as other:
            return manifests.secret(other.read(), one.read())

    def stored(self, peer):
        """How many keys the peer keeps on tmpfs."""
        folder = os.path.join(self.fleet.run, "keys", peer.node)
        return len([name for name in os.listdir(folder) if name.endswith(".key")])

    def serves(self, peer):
        """A client gets through TLS."""
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        try:
            with socket.create_connection((f"127.{peer.number}.2.1", manifests.TLS_PORT), 1) as stream:
                context.wrap_socket(stream, server_hostname="tls.chaos").close()
            return True
        except OSError:
            return False

    def run(self):
        peers = self.fleet.peers
        self.fleet.put("secret.yaml", self.certificate())
        self.fleet.put("tls.yaml", manifests.TLS_GATEWAY)
        for what in ["grant.yaml", "secret.yaml"]:
            self.fleet.put("grant.yaml", manifests.GRANT)
            self.wait("all peers serve TLS", lambda: all(self.serves(peer) for peer in peers), 5)
            self.none("at first, each peer stores exactly one private key", [p.node for p in peers if self.stored(p) != 1], f"{len(peers)} peers")
            os.unlink(os.path.join(self.fleet.source, what))
            self.broke(f"deleted the {'ReferenceGrant' if what == 'grant.yaml' else 'Secret'} that a TLS listener needs")
            self.timed("all peers delete the private key", lambda: not any(map(self.stored, peers)), 1)
            self.timed("all peers stop completing TLS handshakes", lambda: not any(self.serves(peer) for peer in peers), 1)
