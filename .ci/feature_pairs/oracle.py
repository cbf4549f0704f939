"""What the guides promise for a request. It collects every reason for a refusal, so it needs no order of checks."""

from dataclasses import dataclass, field

from feature_pairs.model import (ADMIN, INTRUDER, MAIN_PORT, METHODS, OFFICE, SET_PORT, TCP_PORT, WILDCARD, WITH_CLAIMS, Authorization,
                                 Condition, Exemption, Level, Method, Policy, Request, Route, Rule, World)

# In place of a status: the connection ends without a response.
CLOSED = 0
LOGIN_NEEDED = "no valid credential for oidc"


@dataclass
class Way:
    """A request, and the rule that serves it."""

    request: Request
    route: Route
    rule: Rule

    @property
    def backend_path(self) -> str:
        return self.request.path.removeprefix(self.rule.prefix) if self.rule.strips_prefix_by else self.request.path


@dataclass
class Verdict:
    # Each reason to refuse the request, with its status. Without any, the request must reach `service`.
    refusals: dict[str, int] = field(default_factory=dict)
    service: str = ""
    path: str = ""
    # The verified value of each identity header of the policies that cover the request.
    identity: dict[str, str | None] = field(default_factory=dict)
    # For each policy that may respond with 401, the methods whose challenges it must send.
    challenges: list[list[Method]] = field(default_factory=list)


def is_below(path: str, prefix: str) -> bool:
    return f"{path}/".startswith(f"{prefix.rstrip('/')}/")


def find_way(world: World, request: Request, verified: dict[str, str | None]) -> Way | None:
    """Routes by the Gateway API's precedence. `verified` has the identity headers that are set before routing."""
    ways = [Way(request, route, rule) for route in world.routes
            if request.port in route.ports and route.host in (None, WILDCARD, request.host)
            for rule in route.rules
            if is_below(request.path, rule.prefix) and (not rule.header or verified.get(rule.header, request.forged) == ADMIN)]
    return max(ways, key=lambda way: (way.route.host == request.host, len(way.rule.prefix), bool(way.rule.header)), default=None)


def covering(world: World, port: int, way: Way | None) -> list[Policy]:
    def covers(level: Level) -> bool:
        if level >= Level.ROUTE:
            return way is not None and way.route is world.app and (level == Level.ROUTE or way.rule.name == "admin")
        if level in (Level.LISTENER, Level.LISTENER_FILTER):
            return port == MAIN_PORT
        return level != Level.LISTENER_SET or port == SET_PORT

    return sorted((policy for policy in world.policies if covers(policy.level)), key=lambda policy: policy.level)


def setter_of(header: str, policies: list[Policy]) -> Policy | None:
    return next((policy for policy in policies if header in policy.identity_headers.values()), None)


def is_foreign(world: World, policy: Policy) -> bool:
    """Whether a policy is neither a default nor in the Gateway's namespace. An IngressClass has no namespace."""
    return policy.level >= Level.ROUTE and (world.app.kind == "Ingress" or world.route_namespace != world.name)


def needs_named_host(policy: Policy, exemption: Exemption) -> bool:
    return policy.level < Level.ROUTE and exemption.host is not None and exemption.prefix is None


def exemptions_for(policy: Policy, request: Request, path: str) -> list[Exemption]:
    """The entries that match as they are written."""
    return [entry for entry in policy.exemptions
            if entry.host in (None, request.host) and is_below(path, entry.prefix or "/")
            and (not entry.methods or {request.method, request.override or request.method} <= set(entry.methods))]


def is_exempt(policy: Policy, way: Way) -> bool:
    return all(any(not needs_named_host(policy, entry) or way.route.host == entry.host for entry in exemptions_for(policy, way.request, path))
               for path in (way.request.path, way.backend_path))


def deciding_methods(policy: Policy, request: Request) -> list[Method]:
    """The methods of a policy that the request has to pass."""
    presented = {method for method, owner in request.credentials if (method, owner) != ("oidc", INTRUDER)}
    if request.address == OFFICE:
        presented.add("addresses")
    alternatives = policy.any_of or (list(WITH_CLAIMS) if set(WITH_CLAIMS) <= set(policy.methods) else [])
    listed = [method for method in METHODS if method in alternatives]
    chosen = [method for method in listed if method in presented][:1] or [method for method in listed if method != "addresses"][-1:]
    return chosen + [method for method in policy.methods if method not in alternatives]


def authenticate(policy: Policy, request: Request, verdict: Verdict) -> list[str]:
    """Adds a policy's refusals and identity headers to the verdict. Returns the users whose claims it has verified."""
    users = []
    for method in deciding_methods(policy, request):
        owner = dict(request.credentials).get(method, INTRUDER)
        if method == "addresses":
            if request.address != OFFICE:
                verdict.refusals["the address is not allowed"] = 403
        elif owner == INTRUDER:
            verdict.refusals[f"no valid credential for {method}"] = 401
            is_wrong = (method, INTRUDER) in request.credentials and method not in ("oidc", "externalAuth")
            verdict.challenges.append(policy.any_of if method in policy.any_of and not is_wrong else [method])
        else:
            verdict.identity[policy.identity_headers[method]] = owner
            if method in WITH_CLAIMS:
                users.append(owner)
    if policy.require == "method" and set(users) - {ADMIN}:
        verdict.refusals["the method requires another claim"] = 403
    return users


def holds(condition: Condition, policy: Authorization, request: Request, header_value: str | None) -> bool:
    if condition.on == "path":
        return any(is_below(request.path, str(prefix)) for prefix in condition.values) != condition.negated
    if condition.on == "method" and (policy.action == "DENY") != condition.negated and request.override in condition.values:
        return not condition.negated
    value = header_value if condition.on == "header" else getattr(request, condition.on)
    return (value in condition.values) != condition.negated


def permits(policy: Authorization, request: Request, verified: dict[str, str | None]) -> bool:
    """A header that is not in `verified` has the client's value."""
    def matches(rule: list[Condition]) -> bool:
        if request.port == TCP_PORT and any(condition.is_http for condition in rule):
            if policy.action == "ALLOW" or not any(condition.on == "port" for condition in rule):
                return False
            rule = [condition for condition in rule if not condition.is_http]
        return all(holds(condition, policy, request, verified.get(condition.header, request.forged)) for condition in rule)

    return any(map(matches, policy.rules)) == (policy.action == "ALLOW")


def authorize(world: World, request: Request, policies: list[Policy], verdict: Verdict) -> None:
    trusted = {header: verdict.identity[header] for policy in policies if not is_foreign(world, policy)
               for header in policy.identity_headers.values()}
    for policy in world.authorizations:
        # For a header that another namespace sets, the client's value must pass too.
        if not (permits(policy, request, verdict.identity) and permits(policy, request, trusted)):
            verdict.refusals[f"the {policy.action} refuses it"] = 403


def decide_connection(world: World, request: Request) -> Verdict:
    verdict = Verdict(service="raw", path=request.path)
    for policy in covering(world, request.port, None):
        authenticate(policy, request._replace(credentials=()), verdict)
        if policy.require == "policy":
            verdict.refusals["a connection has no claims"] = CLOSED
    authorize(world, request, [], verdict)
    verdict.refusals = dict.fromkeys(verdict.refusals, CLOSED)
    return verdict


def decide(world: World, request: Request) -> Verdict:
    if request.port == TCP_PORT:
        return decide_connection(world, request)
    before_routing = Verdict()
    for policy in covering(world, request.port, None):
        if policy.level == Level.LISTENER_FILTER:
            before_routing.identity = dict.fromkeys(policy.identity_headers.values())
            if not exemptions_for(policy, request, request.path):
                authenticate(policy, request, before_routing)
    way = find_way(world, request, before_routing.identity)
    verdict = Verdict(service=way.rule.service, path=way.backend_path) if way else Verdict({"no route matches": 404})
    policies = covering(world, request.port, way)
    users = []
    for policy in policies:
        verdict.identity |= dict.fromkeys(policy.identity_headers.values())
        matching = exemptions_for(policy, request, request.path)
        if is_exempt(policy, way) if way else matching:
            continue
        if policy.level == Level.LISTENER_FILTER and matching:
            verdict.refusals["the route is outside the exemption of a listener's filter"] = 403
            continue
        users += authenticate(policy, request, verdict)
        if policy.require == "policy" and ADMIN not in users:
            verdict.refusals["the policy requires another claim"] = 403
    authorize(world, request, policies, verdict)
    if way and way.rule.header and verdict.identity.get(way.rule.header, ADMIN) != ADMIN:
        verdict.refusals["the rule matched a forged header"] = 403
    return verdict
