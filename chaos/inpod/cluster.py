"""Two nodes on a veth, their pods, and the source folder that stands in for the API server.

Each of these namespaces has the pods `client` and `near` on node 1 and `far` on node 2, and the Services `near` and `far`:

    shop    no label, until a check sets one
    open    permissive
    vault   strict
    legacy  never labeled

`internet/host` is behind node 2, has public addresses, and is in no object.
"""

import contextlib
import itertools
import os
import signal
import time
from collections.abc import Callable
from collections.abc import Iterator
from pathlib import Path

from inpod import client, objects
from inpod.node import USER, Node, Process
from inpod.objects import LABEL, Service
from inpod.pod import Pod
from inpod.wire import LINK, Wire
from testkit import Failure, polling
from testkit.objects import Object
from testkit.peers import MeshFolder

MODES = {"shop": None, "open": "permissive", "vault": "strict", "legacy": None}
HOST_NUMBERS = range(10, 255)


class Broken(Failure):
    """Something that must hold does not."""


class Cluster:
    def __init__(self, folder: Path, slack: float, capture: bool = True) -> None:
        """The capture reads every packet in Python, which is too slow for bulk traffic."""
        self.folder, self.slack = folder, slack
        self.files = MeshFolder(folder, folder / "meshgate")
        # The version that upgrades start from.
        self.old_program: Path | None = None
        self.meshctl: Path | None = None
        self.soak_seconds: int | None = None
        for shared in self.files.folders.values():
            os.chown(shared, USER, USER)
        self.nodes = one, two = Node(folder, 1), Node(folder, 2)
        one.netns.ip(f"link add {LINK} type veth peer name {LINK} netns {two.netns.path}")
        one.route_to(two)
        two.route_to(one)
        self.reconciler = one.new_reconciler()
        self.wire = Wire([one.netns, two.netns] if capture else [])
        self.version, self.candidates = 0, itertools.cycle(HOST_NUMBERS)
        self.numbers = iter(self.free_number, None)
        self.modes = dict(MODES)
        self.namespace_labels: dict[str, Object] = {}
        self.pods: dict[str, Pod] = {}
        self.services: dict[str, Service] = {}
        self.policies: list[Object] = []
        self.proxied = ""
        for namespace in MODES:
            self.add_pod(f"{namespace}/client", one)
            for name, node in (("near", one), ("far", two)):
                self.add_service(f"{namespace}/{name}", [self.add_pod(f"{namespace}/{name}", node)])
        self.add_service("shop/headless", [self.pods["shop/near"], self.pods["shop/far"]], clusterIP="None", clusterIPs=["None"])
        self.internet = Pod("internet/host", two, ("203.0.113.10", "2001:db8::10"))
        self.standard = {*self.pods}, {*self.services}
        # Rules of the pod's own, which must survive.
        self.pods["shop/client"].netns.nft("table inet own { chain input { type filter hook input priority 10; tcp dport 1 drop; }; }")
        self.pods["shop/client"].netns.ip("rule add to 192.0.2.0/24 lookup 7\nroute add blackhole default table 7")
        self.listings = {key: pod.netns.listing() for key, pod in self.pods.items() if pod.namespace != "legacy"}

    def free_number(self) -> int:
        """The last part of the address of a new pod or Service."""
        for number in itertools.islice(self.candidates, len(HOST_NUMBERS)):
            if self.is_unused(number):
                return number
        raise Failure(f"all {len(HOST_NUMBERS)} addresses for pods and Services are in use")

    def is_unused(self, number: int) -> bool:
        """Whether no pod or Service has an address that ends with this number. A long run uses each number more than once."""
        return (all(service.number != number for service in self.services.values())
                and not any(pod.address(4).endswith(f".{number}") for pod in self.pods.values()))

    def add_pod(self, key: str, node: Node, addresses: tuple[str, str] | None = None) -> Pod:
        if addresses is None:
            number = next(self.numbers)
            addresses = (f"10.244.{node.number}.{number}", f"fd00:244:{node.number}::{number}")
        self.pods[key] = Pod(key, node, addresses)
        return self.pods[key]

    def delete_pod(self, pod: Pod) -> None:
        self.pods.pop(pod.key).delete()
        for service in self.services.values():
            service.pods = [other for other in service.pods if other is not pod]

    def add_service(self, key: str, pods: list[Pod], **spec: object) -> Service:
        self.services[key] = Service(key, next(self.numbers), pods, spec)
        return self.services[key]

    def processes(self) -> list[Process]:
        return [self.reconciler, *(process for node in self.nodes for process in (node.helper, node.peer))]

    def enrolled(self, pod: Pod) -> bool:
        return pod.labels.get(LABEL, self.modes[pod.namespace]) not in (None, "off")

    def publish(self) -> None:
        """Writes all objects as one file, so that they change together."""
        self.version += 1
        items = [objects.namespace(name, mode, self.namespace_labels.get(name)) for name, mode in self.modes.items()]
        items += [objects.pod(pod) for pod in self.pods.values()]
        items += [item for service in self.services.values() for item in service.objects()]
        items += [*self.policies, *objects.gateway(self.version)]
        self.files.put("objects.json", items)
        rules = [objects.kube_proxy(node, [*self.services.values()], self.pods["vault/near"]) for node in self.nodes]
        if rules[0] != self.proxied:
            self.proxied = rules[0]
            for node, text in zip(self.nodes, rules, strict=True):
                node.netns.nft(text)

    def apply(self) -> None:
        """Publishes the objects, and waits until both peers serve them and exactly the enrolled pods have rules."""
        self.publish()
        self.wait_for_objects()
        self.wait_for_rules()

    def wait_for_objects(self) -> None:
        def behind() -> list[str]:
            served = {node.name: client.get(node.netns, node.gateway, "/", "version.test")[1] for node in self.nodes}
            return [name for name, location in served.items() if not location.endswith(f"/{self.version}")]

        self.wait("the peers serve the objects", behind)

    def wait_for_rules(self) -> None:
        self.wait(
            "the enrolled pods have rules, and no others",
            lambda: [key for key, pod in self.pods.items() if pod.netns.has_mesh_rules() != self.enrolled(pod)],
        )

    def wait_for_tunnels(self) -> None:
        """A peer is ready before it has reached the other, and until then permissive pods fall back to plain text."""
        def unconnected() -> list[str]:
            return [node.name for node in self.nodes if not node.metric("meshgate_tunnel_connections")]

        self.wait("each peer has a tunnel to the other", unconnected)

    def hand_over(self, *nodes: Node, program: Path | None = None) -> None:
        """Starts a successor to each node's peer, and then has the old ones drain together."""
        for old in self.start_successors(*nodes, program=program):
            old.signal(signal.SIGTERM)

    def start_successors(self, *nodes: Node, program: Path | None = None, flags: tuple[str, ...] = ()) -> list[Process]:
        """Returns the old peers, once they are passive."""
        starts = {node.peer: node.peer.log.stat().st_size for node in nodes}
        for node in nodes:
            node.peer = node.new_peer()
            node.peer.command += flags
            node.peer.use(program or self.files.program)
            node.peer.start()
        self.wait("the successors take over", lambda: [
            old.log.stem for old, start in starts.items() if b"took over" not in old.log.read_bytes()[start:]
        ])
        return [*starts]

    def replace_helper(self, node: Node) -> Process:
        """Starts a second helper, and then tells the first to stop. Returns the first."""
        old = node.helper
        start = old.log.stat().st_size
        node.helper = Process(old.netns, old.log, old.command)
        node.helper.start()
        self.wait("the new helper stands by", lambda: b"taking over when" not in old.log.read_bytes()[start:])
        old.signal(signal.SIGTERM)
        return old

    @contextlib.contextmanager
    def cut(self, packets: str = "") -> Iterator[None]:
        """Drops the packets between the nodes that match an nftables expression, or all."""
        for node in self.nodes:
            node.netns.nft(f"table inet cut {{ chain in {{ type filter hook prerouting priority -400; iifname {LINK} {packets} drop; }}; }}")
        try:
            yield
        finally:
            for node in self.nodes:
                node.netns.nft("delete table inet cut")

    def restore(self) -> None:
        """Undoes what a check has changed, and starts every process that does not run."""
        for pod in [pod for key, pod in self.pods.items() if key not in self.standard[0]]:
            self.delete_pod(pod)
        for pod in self.pods.values():
            pod.labels.pop(LABEL, None)
        self.services = {key: service for key, service in self.services.items() if key in self.standard[1]}
        self.modes, self.policies = dict(MODES), []
        self.namespace_labels = {}
        if not self.version:
            self.publish()
        for process in self.processes():
            process.start()
        self.apply()
        self.wait("the peers are ready", lambda: [node.name for node in self.nodes if node.get("/readyz")[0] != 200])
        permissive = [pod for pod in self.pods.values() if self.modes[pod.namespace] == "permissive"]
        self.wait("the permissive pods capture", lambda: [pod.key for pod in permissive if not pod.netns.is_capturing()])

    def wait(self, what: str, problems: Callable[[], object], seconds: float = 20) -> float:
        """Polls until `problems` returns nothing. Returns the seconds that this took."""
        started = time.monotonic()
        if found := polling.remaining(problems, seconds * self.slack):
            raise Broken(f"not within {seconds * self.slack:g} s: {what}; saw {found}")
        return time.monotonic() - started
