"""The description of a row's traffic, from which proxies and load tools are configured."""

from dataclasses import dataclass
from typing import Literal

HOST = "bench.example"
BACKEND_PORT = 9080
SMALL, LARGE = 128, 1 << 20

Address = tuple[str, int]


@dataclass(frozen=True)
class Workload:
    """What the proxies serve, and how it is requested."""

    # Whether the backend is behind a second proxy.
    cross: bool = False
    # The protocol of the listener, as a Gateway names it.
    listener: Literal["HTTP", "HTTPS", "TCP"] = "HTTP"
    # Bytes in a response body.
    body: int = SMALL
    connections: int = 64
    # Worker threads of each meshgate process.
    threads: int = 1
    # Further HTTPRoutes. With any, the gateway and the reconciler are separate processes.
    routes: int = 0

    @property
    def path(self) -> str:
        """The request path at which the backend has a body of this size."""
        return f"/{self.body}"
