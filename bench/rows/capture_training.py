"""Sends traffic between pods of the ambient mesh through an instrumented meshgate, for bench/pgo. Needs root, and chaos/ in the path."""

import argparse
import contextlib
import os
import shutil
import sys
import tempfile
from pathlib import Path

from inpod.cluster import Cluster
from inpod.node import USER
from inpod.objects import authorization_policy
from inpod.pod import Pod
from rows import load
from rows.options import positive
from rows.pods import start_backend, start_mesh
from rows.workload import BACKEND_PORT, GRPC_PORT, KIB, LARGE, PAGE, Address, Workload
from testkit import Failure, namespaces, objects
from testkit.objects import Object
from testkit.process import raise_open_files

# Sent to a pod's address, so the peers relay them as TCP.
RELAYED = {
    "tcp": Workload(body=KIB, upload=KIB),
    "tcp-bulk": Workload(body=LARGE, connections=4),
    "tcp-connections": Workload(body=KIB, upload=KIB, connections=16, keep_alive=False),
}
# Sent to a Service with implicit routes.
ROUTED = {
    "http": Workload(body=PAGE, is_browser=True),
    "http-streamed": Workload(body=PAGE, upload=KIB, is_streamed=True),
    "grpc": Workload(is_grpc=True, http2=True, connections=2),
}


def implicit_service(server: Pod, address: str) -> list[Object]:
    """A Service whose ports get implicit routes. Only the mesh can reach it, because it has no rules of kube-proxy."""
    key = f"{server.key}-implicit"
    ports = [{"name": "http", "port": BACKEND_PORT}, {"name": "grpc", "port": GRPC_PORT}]
    endpoint = objects.endpoint(server.address(4), server.node.name, targetRef={"kind": "Pod", "namespace": server.namespace, "name": server.name})
    return [objects.make("v1", "Service", key, {"labels": {"meshgate.dev/http": "enabled"}}, spec={"clusterIP": address, "ports": ports}),
            objects.endpoint_slice(key, ports, [endpoint])]


def train(cluster: Cluster, server: Pod, seconds: int) -> None:
    """Sends every workload to a strict pod, whose policy allows only the client."""
    client = cluster.pods["vault/client"]
    service = f"10.96.1.{server.node.number}"
    cluster.policies += [authorization_policy(server, client), *implicit_service(server, service)]
    cluster.apply()

    def send(name: str, address: Address, workload: Workload) -> int:
        print(f"training: captured-{server.name}-{name}", end=", ", flush=True)
        with client.netns.entered():
            requests = load.saturate(address, workload, seconds, cluster.folder).requests
        print(f"{requests:,} requests", flush=True)
        return requests

    def routed() -> float:
        return client.node.metric("meshgate_mesh_requests_total", 'reporter="source"')

    def send_routed(name: str, workload: Workload) -> None:
        expected = routed() + send(name, (service, GRPC_PORT if workload.is_grpc else BACKEND_PORT), workload)
        cluster.wait("an implicit route counts the requests", lambda: routed() < expected)

    with contextlib.ExitStack() as stack:
        start_backend(stack, server, cluster.folder)
        for name, workload in RELAYED.items():
            send(name, (server.address(4), BACKEND_PORT), workload)
        for name, workload in ROUTED.items():
            send_routed(name, workload)


def run(options: argparse.Namespace) -> None:
    namespaces.prepare_isolated(options.inside, options.meshgate)
    raise_open_files()
    # The peers run as another user, who may not be able to reach the build's folder.
    with tempfile.TemporaryDirectory(prefix="meshgate-counts-", dir="/tmp") as counts:
        os.chown(counts, USER, USER)
        os.environ["LLVM_PROFILE_FILE"] = f"{counts}/captured-%p.profraw"
        cluster = start_mesh(options.inside)
        for server in ("vault/near", "vault/far"):
            train(cluster, cluster.pods[server], options.seconds)
        for process in [*(node.peer for node in cluster.nodes), *(node.helper for node in cluster.nodes), cluster.reconciler]:
            process.terminate()
            if options.counts:
                written = Path(counts, f"captured-{process.pid}.profraw")
                if not written.exists() or not written.stat().st_size:
                    raise process.failure("wrote no counts")
                shutil.copy(written, options.counts / written.name)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--meshgate", type=Path, required=True, metavar="FILE")
    parser.add_argument("--seconds", type=positive, default=1, help="of each workload (default: 1)")
    parser.add_argument("--counts", type=Path, metavar="DIR", help="gets the counts; leave it out if the program is not instrumented")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.inside:
        sys.exit(namespaces.rerun_isolated())
    run(options)


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(f"bench/pgo: {failure}")
