"""A DNS zone that external-dns maintains: its chart on the cluster, and etcd and CoreDNS on this machine."""

import contextlib
import json
import pathlib
import tempfile
from collections.abc import Iterator

from harness import host_address
from mesh import Lab
from pods import accepts
from testkit.polling import wait_until
from testkit.process import Process

ZONE = "apps.test"
NAMESPACE = "external-dns"
DNS_PORT = 10053
ETCD_PORT = 12379
ETCD_PEER_PORT = 12380


def lookup(lab: Lab, name: str) -> list[str]:
    """The sorted A records of a name."""
    return sorted(lab.run("dig", "+short", "-p", DNS_PORT, f"@{host_address(lab)}", name, "A").split())


@contextlib.contextmanager
def name_server(lab: Lab) -> Iterator[str]:
    """Serves the zone from an etcd, and yields that one's URL."""
    address = host_address(lab)
    url = f"http://{address}:{ETCD_PORT}"
    peer_url = f"http://{address}:{ETCD_PEER_PORT}"
    with tempfile.TemporaryDirectory(prefix="meshgate-") as name:
        folder = pathlib.Path(name)
        (folder / "Corefile").write_text(f"{ZONE}:{DNS_PORT} {{\n bind {address}\n etcd {{\n  endpoint {url}\n }}\n}}\n")
        etcd = Process([lab.bin / "meshgate-lab", "etcd", f"--data-dir={folder}/etcd", f"--listen-client-urls={url}",
                        f"--advertise-client-urls={url}", f"--listen-peer-urls={peer_url}", f"--initial-advertise-peer-urls={peer_url}",
                        f"--initial-cluster=default={peer_url}"], folder / "etcd.log")
        coredns = Process([lab.bin / "coredns", "-conf", folder / "Corefile"], folder / "coredns.log")
        with etcd, coredns:
            wait_until("listen", lambda: accepts(address, ETCD_PORT) and accepts(address, DNS_PORT), [etcd, coredns], interval=0.5)
            yield url


@contextlib.contextmanager
def external_dns(lab: Lab) -> Iterator[None]:
    lab.cluster("load", lab.images / "external-dns.tar")
    with name_server(lab) as etcd:
        values = {
            "provider": {"name": "coredns"},
            "env": [{"name": "ETCD_URLS", "value": etcd}],
            # The default sources have no routes.
            "sources": ["service", "ingress", "gateway-httproute"],
            # The program's default. The chart's never deletes a record, which would hide a status that loses its addresses.
            "policy": "sync",
        }
        helm = ["helm", "--namespace", NAMESPACE]
        try:
            lab.run(*helm, "upgrade", "--install", "--create-namespace", "external-dns", lab.bin.parent / "manifests/external-dns",
                    "--values", "-", text=json.dumps(values))
            lab.kubectl("-n", NAMESPACE, "rollout", "status", "deployment/external-dns", "--timeout=300s")
            yield
        finally:
            lab.run(*helm, "uninstall", "external-dns", check=False)
            lab.kubectl("delete", "namespace", NAMESPACE, "--timeout=120s", check=False)
