"""The benchmark's share of the machine: its cores, and the network of its own namespace."""

import contextlib
import json
import os
from collections.abc import Iterable
from pathlib import Path

from large_cluster import shapes
from large_cluster.peers import RECONCILER_ADDRESSES
from testkit.peers import SYNC_PORT
from testkit.process import output

CORES = sorted(os.sched_getaffinity(0))
HIGHEST_PRIORITY = -20
RULES = f"""
table ip bench {{
  counter replication {{}}
  set vanished {{ type ipv4_addr; }}
  chain input {{
    type filter hook input priority 0
    ip saddr @vanished drop
    ip daddr @vanished drop
    ip saddr {{ {", ".join(RECONCILER_ADDRESSES)} }} tcp sport {SYNC_PORT} counter name replication
  }}
}}
"""


def prepare_network() -> None:
    """Gives the loopback interface the addresses of all nodes. Sockets that bind no address get the last one, which is no node's."""
    output(["ip", "address", "add", f"{shapes.NODE_RANGE[-2]}/{shapes.NODE_RANGE.prefixlen}", "dev", "lo"])
    output(["nft", RULES])


def cut_off(nodes: Iterable[int]) -> None:
    """Drops the nodes' packets, so that the leader sees no end of their connections."""
    output(["nft", "add", "element", "ip", "bench", "vanished", "{" + ",".join(map(shapes.node_address, nodes)) + "}"])


def replication_bytes() -> int:
    """The bytes that the reconcilers have sent to followers, with their headers."""
    return json.loads(output(["nft", "--json", "list", "counter", "ip", "bench", "replication"]))["nftables"][1]["counter"]["bytes"]


def favor(leader: int) -> None:
    """Confines the leader to one core, where it comes first. The other processes may use the time that it leaves."""
    # A kernel that groups processes by session compares the priorities of the groups.
    if (group := Path(f"/proc/{leader}/autogroup")).exists():
        group.write_text(str(HIGHEST_PRIORITY))
    for task in Path(f"/proc/{leader}/task").iterdir():
        with contextlib.suppress(ProcessLookupError):
            os.sched_setaffinity(int(task.name), CORES[-1:])
            os.setpriority(os.PRIO_PROCESS, int(task.name), HIGHEST_PRIORITY)


def idle_seconds() -> float:
    """The time so far in which the cores had no work, on average."""
    lines = (line.split() for line in Path("/proc/stat").read_text().splitlines())
    ticks = sum(int(fields[4]) for fields in lines if fields[0] in {f"cpu{core}" for core in CORES})
    return ticks / os.sysconf("SC_CLK_TCK") / len(CORES)
