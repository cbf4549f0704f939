"""The description of a row's traffic, from which proxies and load tools are configured."""

from dataclasses import dataclass
from typing import Literal

from rows.tokens import Token, bearer

HOST = "bench.example"
BACKEND_PORT = 9080
# Where the backend speaks HTTP/2 without TLS.
GRPC_PORT = 9082
PORT = 8080
INGRESS_PORTS = {"HTTP": 80, "HTTPS": 443}
# Of the second of two other proxies.
HOP_PORT = 8081
# The sizes of the backend's responses.
SMALL = 128
KIB = 1 << 10
PAGE = 4 << 10
MEDIUM = 10 << 10
IMAGE = 64 << 10
LARGE = 1 << 20
VIDEO = 8 << 20
HUGE = 256 << 20
PREFIXES = ("/a", "/b")
# A rule with filters replaces the first prefix with the second. The backend serves only the second.
PUBLIC_PREFIX = "/api"
REWRITTEN_PREFIX = PREFIXES[0]
# Below this prefix, the backend reads the whole request and responds in chunks.
STREAMED_PREFIX = "/streamed"
GRPC_SERVICE = "bench.Catalog"
GRPC_HEADERS = {"Content-Type": "application/grpc", "TE": "trailers", "Grpc-Timeout": "30S", "Grpc-Accept-Encoding": "gzip"}
# SMALL bytes: the flag for compression, the length, and a protobuf message with one string.
GRPC_MESSAGE = bytes([0, 0, 0, 0, SMALL - 5, 0x0A, SMALL - 7]).ljust(SMALL, b"x")
# With Host, a browser's request has 14 headers. Its cookies have 600 bytes.
BROWSER_HEADERS = {
    "User-Agent": "Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/141.0.0.0 Safari/537.36",
    "Accept": "text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,image/webp,*/*;q=0.8",
    "Accept-Encoding": "gzip, deflate, br, zstd",
    "Accept-Language": "de-DE,de;q=0.9",
    "Referer": f"https://{HOST}/catalog/shoes",
    "Sec-Ch-Ua": '"Chromium";v="141", "Not?A_Brand";v="8"',
    "Sec-Ch-Ua-Mobile": "?0",
    "Sec-Ch-Ua-Platform": '"Windows"',
    "Sec-Fetch-Dest": "document",
    "Sec-Fetch-Mode": "navigate",
    "Sec-Fetch-Site": "same-origin",
    "Upgrade-Insecure-Requests": "1",
    "Cookie": "; ".join(f"cookie{index}={'c' * 140}" for index in range(4)),
}
# With the backend's own five, the response with a page has 13 headers.
PAGE_HEADERS = {
    "Cache-Control": "private, no-cache",
    "Content-Language": "de-DE",
    "Content-Security-Policy": f"default-src https://{HOST}; img-src https: data:; object-src data:",
    "Referrer-Policy": "strict-origin-when-cross-origin",
    "Set-Cookie": f"visit={'v' * 32}; Path=/; Secure; HttpOnly; SameSite=Lax",
    "Strict-Transport-Security": "max-age=63072000",
    "Vary": "Accept-Encoding",
    "X-Content-Type-Options": "nosniff",
}

Address = tuple[str, int]


def host_name(index: int) -> str:
    """The host of one of many routes."""
    return f"r{index}.{HOST}"


@dataclass(frozen=True)
class HeaderChange:
    """Sets one header and removes another."""

    name: str
    value: str
    removed: str


REQUEST_CHANGE = HeaderChange("X-Tenant", "shop", removed="X-Internal")
RESPONSE_CHANGE = HeaderChange("X-Frame-Options", "DENY", removed="X-Powered-By")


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
    # Whether requests have a browser's headers.
    is_browser: bool = False
    # Whether meshgate serves an Ingress instead of an HTTPRoute.
    is_ingress: bool = False
    # Whether the Ingress's class has a ConfigMap, which gives it the defaults of ingress-nginx.
    replaces_ingress_nginx: bool = False
    # Whether the rule applies REQUEST_CHANGE and RESPONSE_CHANGE, and rewrites PUBLIC_PREFIX.
    has_filters: bool = False
    # Whether the proxy that takes the client's connections writes an access log to a file, in its default format.
    has_access_log: bool = False
    # Whether other clients fetch large bodies meanwhile.
    has_downloads: bool = False
    # Bytes in a request body. With any, the method is POST.
    upload: int = 0
    # Whether wrk sends the request body in chunks.
    is_upload_chunked: bool = False
    # Whether the backend reads the whole request and responds without a length.
    is_streamed: bool = False
    # Whether requests are unary gRPC calls. It needs `http2`, and only meshgate is configured for it.
    is_grpc: bool = False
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
    # What the AuthorizationPolicies of the Gateway and the backend's pod examine, if there are any.
    authorization: Literal["paths", "headers"] | None = None
    # A JWT that every request carries, and that meshgate and HAProxy verify.
    token: Token | None = None

    @property
    def path(self) -> str:
        """The request path that gets a body of this size."""
        if self.is_grpc:
            return f"/{GRPC_SERVICE}/Get"
        if self.is_streamed:
            return f"{STREAMED_PREFIX}/{self.body}"
        return f"{PUBLIC_PREFIX * self.has_filters}/{self.body}"

    @property
    def headers(self) -> dict[str, str]:
        """The headers of a request, apart from Host."""
        headers = GRPC_HEADERS if self.is_grpc else BROWSER_HEADERS if self.is_browser else {}
        return headers | (bearer(self.token.text) if self.token else {})

    def targets(self) -> list[Target]:
        """A request for each rule."""
        if self.hosts:
            return [Target(host_name(index), prefix + self.path) for index in range(self.hosts) for prefix in PREFIXES]
        return [Target(host_name(index), self.path) for index in range(self.routes)] or [Target(HOST, self.path)]
