"""What happens to the cluster while edits are timed. Each function returns when its event is over, and takes at least `seconds`."""

import time
from collections.abc import Callable

from large_cluster import machine
from large_cluster.site import EDIT_SECONDS, Site
from testkit.polling import wait_until

WAVES = 10
# From the end of a gateway until its successor follows the leader.
RESTART_SECONDS = 1
# From a node's last packet until its Node is deleted. Kubernetes takes about a minute.
NOTICE_SECONDS = 10


def wait(_: Site, seconds: float) -> None:
    time.sleep(seconds)


def rollout(site: Site, seconds: float) -> None:
    """Restarts a tenth of the light followers at a time, each wave after the one before has caught up."""
    for wave in range(WAVES):
        end = time.monotonic() + seconds / WAVES
        nodes = site.cluster.live_nodes[wave::WAVES]
        site.cluster.begin(site.cluster.replace_gateway_pods(nodes))
        site.followers.stop_nodes(nodes)
        time.sleep(RESTART_SECONDS)
        site.followers.start_nodes(nodes)
        site.wait_for_followers(site.leader.head())
        time.sleep(max(0, end - time.monotonic()))


def loss(site: Site, seconds: float) -> None:
    """A tenth of the nodes vanishes at once. Their Nodes and pods are then deleted, and not replaced."""
    cluster = site.cluster
    lost = cluster.live_nodes[::10]
    cluster.live_nodes = sorted(set(cluster.live_nodes) - set(lost))
    machine.cut_off(lost)
    site.followers.stop_nodes(lost)
    for index, node in enumerate(lost):
        cluster.begin(cluster.remove_node(node), NOTICE_SECONDS + seconds * index / len(lost))
    time.sleep(NOTICE_SECONDS + seconds)


def failover(site: Site, seconds: float) -> None:
    """Kills the leader. The standby takes its core, and all followers turn to it at once when it leads."""
    assert site.standby, "only one failover is possible"
    site.leader.kill()
    site.leader, site.standby = site.standby, None
    machine.favor(site.leader.pid)
    wait_until("become the leader", site.leader.is_leader, [site.leader], EDIT_SECONDS, 0.2)
    site.epoch += 1
    site.followers.follow(site.leader, site.gateways)
    time.sleep(seconds)


# In the order in which they run. Pods are replaced during all but the first.
SCENARIOS: dict[str, Callable[[Site, float], None]] = {"quiet": wait, "churn": wait, "rollout": rollout, "failover": failover, "loss": loss}
