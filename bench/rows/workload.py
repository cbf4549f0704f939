"""The description of a row's traffic, from which proxies and load tools are configured."""

from dataclasses import dataclass
from typing import Literal

HOST = "bench.example"
BACKEND_PORT = 9080
PORT = 8080
# Of the second of two other proxies.
HOP_PORT = 8081
# The sizes of the backend's responses.
SMALL = 128
KIB = 1 << 10
MEDIUM = 10 << 10
IMAGE = 64 << 10
LARGE = 1 << 20
VIDEO = 8 << 20
HUGE = 256 << 20
PREFIXES = ("/a", "/b")

Address = tuple[str, int]


def host_name(index: int) -> str:
    """The host of one of many routes."""
    return f"r{index}.{HOST}"


@dataclass(frozen=True)
class Target:
    """What a request asks for."""

    host: str
    path: str


@dataclass(frozen=True)
class Workload:
    """What the proxies serve, and how it is requested."""

    # Whether the backend is behind a second proxy.
    cross: bool = False
    # The protocol of the listener, as a Gateway names it.
    listener: Literal["HTTP", "HTTPS", "TCP"] = "HTTP"
    # Bytes in a response body.
    body: int = SMALL
    # Whether other clients fetch large bodies meanwhile.
    has_downloads: bool = False
    # Bytes in a request body. With any, the method is POST.
    upload: int = 0
    connections: int = 64
    # Whether clients speak HTTP/2, with 32 streams on each connection.
    http2: bool = False
    keep_alive: bool = True
    # Worker threads of each meshgate or HAProxy process.
    threads: int = 1
    # Whether the proxy may also use the core of the load.
    both_cores: bool = False
    # Whether each of HAProxy's threads has a listening socket of its own (SO_REUSEPORT).
    socket_per_thread: bool = False
    # Hosts, each with a rule for each of PREFIXES. With any, the load picks among them at random.
    hosts: int = 0
    # Further HTTPRoutes. With any, the gateway and the reconciler are separate processes.
    routes: int = 0
    # AuthorizationPolicies and NetworkPolicies in other namespaces.
    policies: int = 0

    @property
    def path(self) -> str:
        """The request path at which the backend has a body of this size."""
        return f"/{self.body}"

    def targets(self) -> list[Target]:
        """A request for each rule."""
        if self.hosts:
            return [Target(host_name(index), prefix + self.path) for index in range(self.hosts) for prefix in PREFIXES]
        return [Target(host_name(index), self.path) for index in range(self.routes)] or [Target(HOST, self.path)]
