"""What an idle enrolled pod costs, and what slow readers do."""

import contextlib
import socket
import time
from collections.abc import Iterator

from inpod.check import Run, Skipped, check, direct
from inpod.node import Node, Process
from mesh import cgroup
from mesh.transfers import LIMIT, READERS, Observer, Reader, Senders, Transfers

PODS, TARGET_KIB = 50, 64
TRANSFER_PORT = 7600


@check(short=False)
def memory(run: Run) -> None:
    """Prints the memory of peer and helper for an idle enrolled pod."""
    cluster, node = run.cluster, run.cluster.nodes[0]
    processes = {"peer": node.peer, "helper": node.helper}

    def measure() -> dict[str, tuple[int, int]]:
        cluster.apply()
        time.sleep(4)
        return {name: (process.anonymous_kib(), process.descriptors()) for name, process in processes.items()}

    # New processes have no freed memory from earlier checks to reuse.
    for process in processes.values():
        process.kill()
        process.start()
    before = measure()
    for index in range(PODS):
        cluster.add_pod(f"vault/idle-{index}", node)
    after = measure()
    run.did(f"added {PODS} strict dual-stack pods to node 1, each with a service account of its own")
    total = 0.0
    for name in processes:
        kib, descriptors = ((new - old) / PODS for old, new in zip(before[name], after[name], strict=True))
        total += kib
        run.did(f"measured the {name}: {kib:.1f} KiB of anonymous memory and {descriptors:.1f} descriptors a pod")
    run.must(f"a pod takes at most {TARGET_KIB} KiB, without the kernel's memory", total <= TARGET_KIB, f"{total:.1f} KiB")


@contextlib.contextmanager
def limited(run: Run, node: Node) -> Iterator[None]:
    """Runs the node's peer with the chart's memory limit."""
    folder = cgroup.create(f"{run.cluster.folder.name}-{node.name}", LIMIT)
    if not folder:
        raise Skipped("needs a memory cgroup")
    usual = node.peer
    usual.kill()
    node.peer = Process(usual.netns, usual.log, [*cgroup.wrapper(folder), *usual.command])
    try:
        node.peer.start()
        yield
    finally:
        node.peer.kill()
        node.peer = usual
        folder.rmdir()


@check(short=False)
def slow_readers(run: Run) -> None:
    """5,000 uploads and downloads between two nodes, whose readers pause, fit in the chart's memory limit."""
    cluster = run.cluster
    # Each node has clients and a server. With the open files of some machines, it could not serve them all.
    pods = [run.pods["vault/near"], run.pods["vault/far"]]

    def connect(senders: Senders) -> Reader:
        is_upload, side = divmod(len(senders.sockets) % 4, 2)
        stream = pods[1 - side].netns.open(socket.AF_INET, socket.SOCK_STREAM)
        stream.settimeout(run.timeout)
        stream.connect(listeners[side].getsockname())
        served, _ = listeners[side].accept()
        served.settimeout(run.timeout)
        senders.add(stream if is_upload else served)
        return Reader(served if is_upload else stream)

    def metric(name: str) -> dict[str, float]:
        return {node.name: node.metric(name) for node in cluster.nodes}

    with contextlib.ExitStack() as stack:
        for node in cluster.nodes:
            stack.enter_context(limited(run, node))
        cluster.apply()
        run.becomes("with the memory limit", direct(pods[0], pods[1]), "encrypted", 30)
        listeners = []
        for pod in pods:
            with pod.netns.entered():
                listeners.append(stack.enter_context(socket.create_server((pod.address(4), TRANSFER_PORT))))
            listeners[-1].settimeout(run.timeout)
        transfers = stack.enter_context(contextlib.closing(Transfers(connect, Observer(run.must, metric, cluster.slack))))
        run.broke(f"began {READERS:,} uploads and downloads between the nodes, whose readers pause")
        with run.wire.paused():
            transfers.stall()
            transfers.resume()
        run.expect("meanwhile", run.ways(run.pods["vault/client"], pods[1]), "encrypted")
