"""The nodes and pods of chaos/ambient, set up for measuring. Needs chaos/ in the path."""

import contextlib
import json
import os
from collections.abc import Callable
from pathlib import Path

from inpod.cluster import Cluster
from inpod.pod import Pod
from rows import configs
from rows.workload import BACKEND_PORT
from testkit.polling import wait_until
from testkit.process import Process, pinned

# The first two cores that this process may use, or its only one.
CORES = sorted(os.sched_getaffinity(0))[:2]
LOAD_CORE = CORES[0]
PROXY_CORE = CORES[-1]


def start_mesh(folder: Path, prepare: Callable[[Cluster], None] = lambda _: None) -> Cluster:
    """Starts chaos/ambient's nodes without its packet capture and access logs, and with one worker for each peer."""
    cluster = Cluster(folder, slack=3, capture=False)
    for config in folder.glob("peer-*.json"):
        settings = json.loads(config.read_text())
        del settings["accessLog"]
        config.write_text(json.dumps({**settings, "threads": 1}))
    prepare(cluster)
    os.sched_setaffinity(0, {PROXY_CORE})
    cluster.restore()
    os.sched_setaffinity(0, {LOAD_CORE})
    cluster.wait_for_tunnels()
    return cluster


def start_in(stack: contextlib.ExitStack, pod: Pod, command: list[str | Path], core: int, log: Path, port: int) -> Process:
    process = stack.enter_context(Process([*pinned(core), *command], log, pod.netns.path))
    wait_until("listen", lambda: pod.netns.tcp_listeners(port) > 0, [process])
    return process


def start_backend(stack: contextlib.ExitStack, pod: Pod, folder: Path) -> Process:
    name = f"nginx-{pod.namespace}-{pod.name}"
    command = configs.backend(Path("nginx"), folder / f"{name}.conf")
    return start_in(stack, pod, command, LOAD_CORE, folder / f"{name}.log", BACKEND_PORT)
