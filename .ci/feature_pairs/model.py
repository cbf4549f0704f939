"""A world, which is one Gateway or IngressClass with its routes and policies, and a request to it."""

from dataclasses import dataclass, field
from enum import IntEnum
from typing import Literal, NamedTuple

# A restriction that `anyOf` can list, by its field in a RoutePolicy.
Method = Literal["jwt", "addresses", "apiKeys", "basicAuth", "oidc", "externalAuth"]
# In the order in which `anyOf` looks for their credentials.
METHODS: tuple[Method, ...] = ("jwt", "addresses", "apiKeys", "basicAuth", "oidc", "externalAuth")
WITH_CLAIMS: tuple[Method, ...] = ("jwt", "oidc")

DOMAIN = "shop.test"
APP_HOST, LOGIN_HOST, LEGACY_HOST, OTHER_HOST, WILDCARD = (f"{label}.{DOMAIN}" for label in ("app", "login", "legacy", "other", "*"))
MAIN_PORT, SECOND_PORT, SET_PORT, TCP_PORT = 80, 8081, 8082, 8083
OFFICE, OUTSIDE = "127.0.0.9", "127.0.0.1"
# A user's name is also the value of each identity header. The intruder's credentials are well-formed and invalid.
ADMIN, USER, INTRUDER = "admin", "user", "intruder"
# A header that no policy sets.
PLAIN_HEADER = "x-plain"


def misspelt(header: str) -> str:
    return header[:-1]


class Level(IntEnum):
    """Where a RoutePolicy is attached, in the order in which policies run."""

    LISTENER_FILTER = 0
    CLASS_DEFAULT = 1
    GATEWAY_DEFAULT = 2
    GATEWAY = 3
    LISTENER_SET = 4
    LISTENER = 5
    ROUTE = 6
    RULE = 7


@dataclass(frozen=True)
class Rule:
    name: str
    prefix: str
    service: str = "app"
    # The rule matches only if this header is ADMIN.
    header: str | None = None
    strips_prefix_by: Literal["filter", "policy"] | None = None


@dataclass
class Route:
    name: str
    kind: Literal["HTTPRoute", "GRPCRoute", "Ingress"]
    host: str | None
    ports: list[int]
    rules: list[Rule]


@dataclass(frozen=True)
class Exemption:
    host: str | None = None
    prefix: str | None = None
    methods: tuple[str, ...] = ()


@dataclass
class Policy:
    """A RoutePolicy. Its listener is the one on MAIN_PORT, its route is `app`, and its rule is `admin`."""

    name: str
    level: Level
    methods: list[Method] = field(default_factory=list)
    identity_headers: dict[Method, str] = field(default_factory=dict)
    any_of: list[Method] = field(default_factory=list)
    exemptions: list[Exemption] = field(default_factory=list)
    # Where the rule that the claim `role` must be ADMIN is written: in `spec.require`, or within `jwt` and `oidc`.
    require: Literal["policy", "method"] | None = None


@dataclass(frozen=True)
class Condition:
    on: Literal["port", "address", "host", "path", "method", "header"]
    # Any of them matches. A header condition has the one value that `header` must have.
    values: tuple[str | int, ...]
    negated: bool = False
    header: str = ""

    @property
    def is_http(self) -> bool:
        return self.on not in ("port", "address")


@dataclass
class Authorization:
    action: Literal["ALLOW", "DENY"]
    rules: list[list[Condition]]

    @property
    def name(self) -> str:
        return self.action.lower()


@dataclass
class World:
    seed: int
    features: tuple[str, ...]
    ports: list[int]
    routes: list[Route] = field(default_factory=list)
    policies: list[Policy] = field(default_factory=list)
    authorizations: list[Authorization] = field(default_factory=list)
    # The header in which a client sends each credential.
    credential_headers: dict[Method, str] = field(default_factory=dict)

    @property
    def name(self) -> str:
        """The name of the class, and the namespace of the Gateway."""
        return f"w{self.seed}"

    @property
    def route_namespace(self) -> str:
        return f"{self.name}-team" if "other-namespace" in self.features else self.name

    @property
    def http_ports(self) -> list[int]:
        return [port for port in self.ports if port != TCP_PORT]

    @property
    def app(self) -> Route:
        return self.routes[0]

    @property
    def methods(self) -> list[Method]:
        return [method for policy in self.policies for method in policy.methods]

    @property
    def identity_headers(self) -> list[str]:
        return sorted({header for policy in self.policies for header in policy.identity_headers.values()})

    @property
    def conditions(self) -> list[Condition]:
        return [condition for policy in self.authorizations for rule in policy.rules for condition in rule]

    def namespace_of(self, policy: Policy) -> str:
        return self.route_namespace if policy.level >= Level.ROUTE else self.name


# Each credential that a client presents, with its owner.
Credentials = tuple[tuple[Method, str], ...]


class Request(NamedTuple):
    port: int
    host: str
    path: str
    method: str
    address: str
    # The value of a header that overrides the method.
    override: str | None = None
    credentials: Credentials = ()
    # The value that the client sends in every header that the world names.
    forged: str | None = None
