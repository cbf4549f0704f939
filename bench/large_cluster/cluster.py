"""The cluster's nodes and pods, and the writes that Kubernetes' controllers make when they change."""

import collections
import contextlib
import heapq
import itertools
import random
import threading
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor

from api_server import SYSTEM, ApiServer
from large_cluster import shapes
from large_cluster.shapes import Pod, Service
from large_cluster.store import Store
from testkit.objects import make

PODS_PER_NODE = 30
PODS_PER_SERVICE = 30
SERVICES_PER_NAMESPACE = 20
GATEWAY_ACCOUNT = "meshgate-gateway"
# The writes that become due meanwhile are sent together.
WRITE_PAUSE_SECONDS = 0.01
# A sequence of writes. It yields the seconds to wait before the next one.
Change = Iterator[float]


class Cluster:
    """The first nodes have pods. The others are for real gateways, and have none."""

    def __init__(self, nodes: int, real_nodes: int) -> None:
        self.store = Store()
        self.random = random.Random(1)
        self.live_nodes = list(range(nodes))
        self.nodes = [shapes.node_object(node) for node in range(nodes + real_nodes)]
        self.gateway_pods = [self.new_gateway_pod(node) for node in range(nodes + real_nodes)]
        self.free_addresses = [collections.deque(shapes.pod_address(node, host) for host in range(2, 255)) for node in range(nodes)]
        count = max(1, nodes * PODS_PER_NODE // PODS_PER_SERVICE)
        self.services = [Service(f"team-{n // SERVICES_PER_NAMESPACE}", f"app-{n}") for n in range(count)]
        placement = self.live_nodes * PODS_PER_NODE
        self.random.shuffle(placement)
        for node, service in zip(placement, itertools.cycle(self.services)):
            service.pods.append(self.new_pod(service, node))
        self.replaced = 0
        self.last_changed = collections.deque[Service](maxlen=3)
        self.lock = threading.Lock()
        # The running changes, each with the time of its next write and a number that breaks ties.
        self.schedule: list[tuple[float, int, Change]] = []
        self.numbers = itertools.count()

    def new_pod(self, service: Service, node: int) -> Pod:
        return Pod(service.namespace, service.name, node, self.free_addresses[node].popleft())

    @staticmethod
    def new_gateway_pod(node: int) -> Pod:
        return Pod(SYSTEM, GATEWAY_ACCOUNT, node, shapes.node_address(node))

    def pods(self) -> list[Pod]:
        return [pod for service in self.services for pod in service.pods]

    def create(self, server: ApiServer) -> None:
        """Services go through the API server, which gives them their cluster IPs."""
        names = sorted({service.namespace for service in self.services})
        server.apply(*(make("v1", "Namespace", name, {"labels": {"meshgate.dev/mesh": "strict"}}) for name in names))
        for service in self.services:
            server.request("POST", f"/api/v1/namespaces/{service.namespace}/services", service.object())
        self.store.put_all(self.nodes)
        self.store.put_all(pod.object() for pod in (*self.gateway_pods, *self.pods()))
        self.store.put_all(service.endpoint_slice() for service in self.services)

    def begin(self, change: Change, delay: float = 0) -> None:
        with self.lock:
            heapq.heappush(self.schedule, (time.monotonic() + delay, next(self.numbers), change))

    def write_next(self) -> None:
        with self.lock:
            is_due = bool(self.schedule) and self.schedule[0][0] <= time.monotonic()
            change = heapq.heappop(self.schedule)[2] if is_due else None
        if change is None:
            self.store.flush()
            time.sleep(WRITE_PAUSE_SECONDS)
        elif (delay := next(change, None)) is not None:
            self.begin(change, delay)

    @contextlib.contextmanager
    def churning(self, per_second: float) -> Iterator[None]:
        """Replaces pods, and makes the writes of all changes. At the end of the block, the changes that have begun are completed, unless it fails."""
        ending, has_failed = threading.Event(), threading.Event()

        def replace_pods() -> Change:
            due = time.monotonic()
            while per_second and not ending.is_set():
                self.begin(self.replace_pod())
                due += 1 / per_second
                yield min(due - time.monotonic(), 1 / per_second)

        def write() -> None:
            while (self.schedule or not ending.is_set()) and not has_failed.is_set():
                self.write_next()
            self.store.flush()

        self.begin(replace_pods())
        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(write)
            try:
                yield
            except BaseException:
                has_failed.set()
                raise
            finally:
                ending.set()
                writer.result()

    def replace_pod(self) -> Change:
        """A rolling update's eleven writes: the new pod becomes ready, and then the old one terminates."""
        service = self.random.choice(self.services)
        new = self.new_pod(service, self.random.choice(self.live_nodes))
        new.is_scheduled = new.has_address = new.is_ready = False
        self.store.put(new.object())
        yield 0.02
        new.is_scheduled = True
        self.store.put(new.object())
        yield 1
        new.has_address = True
        service.pods.append(new)
        yield from self.update(service, new, 1)
        new.is_ready = True
        yield from self.update(service, new, 0.1)
        old = next((pod for pod in service.pods if not pod.is_terminating), None)
        if old is not None:
            old.is_terminating = True
            yield from self.update(service, old, 1)
            yield from self.remove(service, old)
        self.replaced += 1

    def update(self, service: Service, pod: Pod, pause: float) -> Change:
        """Writes a pod, and its EndpointSlice a moment later."""
        self.store.put(pod.object())
        yield 0.02
        self.store.put(service.endpoint_slice())
        yield pause

    def remove(self, service: Service, pod: Pod) -> Change:
        pod.is_ready = False
        self.store.put(pod.object())
        yield 0.02
        service.pods.remove(pod)
        self.last_changed.append(service)
        self.store.put(service.endpoint_slice())
        yield 0.1
        self.store.delete(pod.object())
        self.free_addresses[pod.node].append(pod.address)

    def replace_gateway_pods(self, nodes: Iterable[int]) -> Change:
        for node in nodes:
            old, self.gateway_pods[node] = self.gateway_pods[node], self.new_gateway_pod(node)
            self.store.put(self.gateway_pods[node].object())
            self.store.delete(old.object())
            yield 0

    def remove_node(self, node: int) -> Change:
        """Deletes a Node that has vanished, and then its pods."""
        self.store.delete(self.nodes[node])
        self.store.delete(self.gateway_pods[node].object())
        lost = [(service, pod) for service in self.services for pod in service.pods if pod.node == node]
        for service, pod in lost:
            if not pod.is_terminating:
                pod.is_terminating = True
                yield from self.remove(service, pod)
