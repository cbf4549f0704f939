"""A running mesh on the large cluster: how it starts, how long an edit takes to be live, and whether it has converged."""

import contextlib
import dataclasses
import functools
import http.client
import time
from collections.abc import Iterator
from pathlib import Path

from api_server import CHART, ApiServer, checked
from large_cluster import machine, peers
from large_cluster.cluster import Cluster
from large_cluster.peers import Followers, Head, Peer
from large_cluster.shapes import PORT
from testkit import Failure, objects
from testkit.objects import GATEWAY_API
from testkit.polling import poll, remaining, wait_until

START_SECONDS = 900
# An edit that is not live by then fails the run.
EDIT_SECONDS = 120
ROUTE = f"/apis/{GATEWAY_API}/namespaces/default/httproutes/edited"


@dataclasses.dataclass
class Site:
    server: ApiServer
    cluster: Cluster
    leader: Peer
    standby: Peer | None
    gateways: list[Peer]
    followers: Followers
    # The port on which the gateways serve the route that is edited.
    port: int
    edits: int = 0
    # The number of elections that the scenarios have caused, including the first.
    epoch: int = 1

    def peers(self) -> list[Peer]:
        """The leader, and then the real replicas. Fails if one has exited."""
        running = [self.leader, *([self.standby] if self.standby else []), *self.gateways]
        for peer in running:
            peer.check_running()
        return running

    def serves_edit(self, gateway: Peer) -> bool:
        with contextlib.suppress(OSError, http.client.HTTPException), \
                contextlib.closing(http.client.HTTPConnection(gateway.address, self.port, timeout=5)) as client:
            client.request("GET", "/")
            return client.getresponse().getheader("location", "").endswith(f"/{self.edits}")
        return False

    def edit(self) -> float:
        """Changes a route. Returns the seconds until every gateway serves it, and every light follower has received it."""
        self.edits += 1
        begun = time.monotonic()
        self.server.request("PATCH", ROUTE, {"spec": {"rules": [objects.redirect(f"/{self.edits}")]}})
        # The first gateway's head, read after it has served the edit. A later commit can make the result slightly too high.
        head = None
        for gateway in self.gateways:
            if not poll(functools.partial(self.serves_edit, gateway), EDIT_SECONDS, 0.005):
                raise gateway.failure(f"did not serve an edit within {EDIT_SECONDS} s")
            head = head or gateway.head()
        assert head
        self.wait_for_followers(head)
        return time.monotonic() - begun

    def wait_for_followers(self, head: Head) -> None:
        if not self.followers.reach(head, EDIT_SECONDS):
            count = self.count_followers()
            raise self.leader.failure(f"did not bring all light followers up to date within {EDIT_SECONDS} s. It has {count:,} followers")

    def count_followers(self) -> int:
        """The followers whose acknowledgements reach the leader, directly or through a relay."""
        return int(self.leader.metrics().get("meshgate_config_followers", 0))

    def differences(self) -> list[str]:
        """Where a real replica's digest differs from the leader's, or a sample of a gateway's pods and endpoints from the cluster's."""
        digest = self.leader.meshctl("status").get("root")
        replicas = self.peers()[1:]
        found = [f"{peer.log.stem} does not have the leader's digest" for peer in replicas if not digest or peer.meshctl("status").get("root") != digest]
        services = self.cluster.services
        for namespace in {services[index].namespace for index in (0, len(services) // 2, -1)}:
            listed = {pod["name"] for pod in self.gateways[0].meshctl("mesh", f"--namespace={namespace}").get("pods", [])}
            if differing := listed ^ {pod.name for pod in self.cluster.pods() if pod.namespace == namespace}:
                found.append(f"a gateway and the cluster disagree about {len(differing)} pods of the namespace {namespace}")
        for service in self.cluster.last_changed:
            key = f"{service.namespace}/{service.name}"
            listed = {it["address"] for it in self.gateways[0].meshctl("endpoints", f"service/{key}").get("endpoints", [])}
            if listed != {f"{pod.address}:{PORT}" for pod in service.pods}:
                found.append(f"a gateway and the cluster disagree about the endpoints of the Service {key}")
        return found

    def converge(self) -> None:
        """Call it while the cluster does not change."""
        if differences := remaining(self.differences, EDIT_SECONDS, 1):
            raise Failure("the mesh did not converge:\n  " + "\n  ".join(differences))
        scraped = self.leader.metrics()
        head = self.leader.head(scraped)
        if scraped.get("meshgate_leader") != 1 or head[0] != self.epoch:
            raise self.leader.failure("has lost its Lease, so the figures are not those of one leader")
        self.wait_for_followers(head)

    def settle(self) -> None:
        """Waits until the mesh has converged, and the leader hears from all nodes. Call it while the cluster does not change."""
        self.converge()
        expected = len(self.cluster.live_nodes) + len(self.gateways)
        if not poll(lambda: self.count_followers() >= expected, EDIT_SECONDS, 1):
            raise self.leader.failure(f"has {self.count_followers():,} of {expected:,} followers")


@contextlib.contextmanager
def start(server: ApiServer, followers_program: Path, nodes: int, gateways: int) -> Iterator[Site]:
    """Fills the cluster, and starts the mesh on it."""
    machine.prepare_network()
    checked(server.helm("helm", "install", "meshgate", CHART, values={"ambient": {"enabled": True}}))
    server.apply(objects.gateway("default/web", [objects.listener("http", 80)]), objects.route("default/edited", "web", [objects.redirect("/0")]))
    cluster = Cluster(nodes, gateways)
    cluster.create(server)
    with contextlib.ExitStack() as stack:
        def run(peer: Peer) -> Peer:
            stack.enter_context(peer)
            wait_until("get a configuration", peer.has_head, [peer], START_SECONDS, 0.5)
            return peer

        begun = time.monotonic()
        leader = run(peers.reconciler(server, 0))
        print(f"The leader's first commit took {time.monotonic() - begun:.1f} s and {leader.memory('VmHWM') >> 20} MiB.", flush=True)
        server.kubectl("-n", "default", "wait", "--for=create", "service/meshgate-web", f"--timeout={EDIT_SECONDS}s")
        port = server.get("-n", "default", "service/meshgate-web")["spec"]["ports"][0]["targetPort"]
        standby = run(peers.reconciler(server, 1))
        real = [run(peers.gateway(server, pod, leader)) for pod in cluster.gateway_pods[nodes:]]
        followers = Followers(server, followers_program, nodes)
        stack.enter_context(followers)
        wait_until("listen", followers.socket.exists, [followers])
        site = Site(server, cluster, leader, standby, real, followers, port)
        site.converge()
        followers.call({"hold": leader.head()})
        followers.follow(leader, real)
        followers.start_nodes(range(nodes))
        site.edit()
        machine.favor(leader.pid)
        yield site
