"""Makes a world from a seed. The first seeds have each pair of features, and all later ones a random triple.

A feature brings what it depends on: an exemption needs a policy, and `require` needs a token or a login.
"""

import itertools
from random import Random

from feature_pairs.model import (ADMIN, APP_HOST, LEGACY_HOST, LOGIN_HOST, MAIN_PORT, METHODS, OFFICE, OTHER_HOST, PLAIN_HEADER, SECOND_PORT,
                                 SET_PORT, TCP_PORT, USER, WILDCARD, WITH_CLAIMS, Authorization, Condition, Exemption, Level, Method,
                                 Policy, Route, Rule, World, misspelt)

EXEMPTIONS = ("exempt-path", "exempt-host", "exempt-method")
LISTENERS = {"second-listener": SECOND_PORT, "ListenerSet": SET_PORT, "tcp-listener": TCP_PORT}
GATEWAY_ONLY = (*LISTENERS, "listener-filter", "GRPCRoute", "rewrite", "header-match")
FEATURES = (*METHODS, *EXEMPTIONS, *GATEWAY_ONLY, "anyOf", "key-as-bearer", "require", "ALLOW", "DENY", "header-condition", "other-namespace")
PAIRS = list(itertools.combinations(FEATURES, 2))
NEED_IDENTITY = {"header-match", "header-condition"}
NEED_POLICY = {*EXEMPTIONS, "listener-filter"}


def generate(seed: int) -> World:
    random = Random(seed)
    features = PAIRS[seed] if seed < len(PAIRS) else tuple(random.sample(FEATURES, 3))
    world = World(seed, features, [MAIN_PORT, *(port for name, port in LISTENERS.items() if name in features)])
    add_routes(world, random)
    if methods := choose_methods(set(features), random):
        add_policies(world, methods, random)
        add_exemptions(world, random)
        place_credentials(world)
    if "require" in features:
        add_require(world, random)
    if "header-match" in features:
        header = random.choice([*world.identity_headers * 5, PLAIN_HEADER])
        world.app.rules.append(Rule("console", "/", "console", header))
    add_authorizations(world, random)
    return world


def add_routes(world: World, random: Random) -> None:
    features = set(world.features)
    ports = world.http_ports
    app = Route("app", "HTTPRoute", random.choice([APP_HOST, WILDCARD, None]), ports, [Rule("main", "/"), Rule("admin", "/admin")])
    world.routes.append(app)
    if "GRPCRoute" in features:
        app.kind = "GRPCRoute"
    elif features.isdisjoint(GATEWAY_ONLY) and random.random() < 0.2:
        app.kind = "Ingress"
        app.host = APP_HOST
    if len(ports) > 1 and random.random() < 0.3:
        app.ports = ports[:-1]
        world.routes.append(Route("extra", app.kind, APP_HOST, ports[-1:], [Rule("main", "/", random.choice(["app", "console"]))]))
    if "exempt-host" in features and random.random() < 0.8:
        world.routes.append(Route("login", app.kind, LOGIN_HOST, ports, [Rule("realms", "/realms", "login")]))
    if "rewrite" in features:
        rule = Rule("v1", "/v1", strips_prefix_by="filter" if random.random() < 0.7 else "policy")
        if app.kind == "GRPCRoute" or random.random() < 0.3:
            # A GRPCRoute has no rewrite, and shares no host with an HTTPRoute.
            app.host = APP_HOST
            world.routes.append(Route("legacy", "HTTPRoute", LEGACY_HOST, ports, [rule]))
        else:
            app.rules.append(rule)


def choose_methods(features: set[str], random: Random) -> list[Method]:
    methods = [method for method in METHODS if method in features or ("key-as-bearer" in features and method in ("jwt", "apiKeys"))]
    if "require" in features and set(methods).isdisjoint(WITH_CLAIMS):
        methods.append(random.choice(WITH_CLAIMS))
    if features & NEED_IDENTITY and set(methods) <= {"addresses"}:
        methods.append(random.choice([method for method in METHODS if method != "addresses"]))
    needed = 2 if "anyOf" in features else int(bool(features & NEED_POLICY) or features.isdisjoint({"ALLOW", "DENY"}))
    while len(methods) < needed:
        methods.append(random.choice([method for method in METHODS if method not in methods]))
    random.shuffle(methods)
    return methods


def choose_level(world: World, random: Random) -> Level:
    if world.app.kind == "Ingress":
        return random.choice([Level.CLASS_DEFAULT, Level.ROUTE])
    levels = [Level.CLASS_DEFAULT, Level.GATEWAY_DEFAULT, Level.GATEWAY, Level.GATEWAY, Level.LISTENER, Level.ROUTE, Level.RULE]
    if SET_PORT in world.ports:
        levels += [Level.LISTENER_SET] * 3
    if "other-namespace" in world.features:
        levels += [Level.ROUTE] * 4
    return random.choice(levels)


def add_policies(world: World, methods: list[Method], random: Random) -> None:
    first = Policy("first", Level.LISTENER_FILTER if "listener-filter" in world.features else choose_level(world, random), methods)
    world.policies.append(first)
    if "key-as-bearer" in world.features and "anyOf" not in world.features:
        first.any_of = ["jwt", "apiKeys"]
    elif "anyOf" in world.features:
        first.any_of = list(methods)
    others = [method for method in methods if method not in first.any_of]
    level = choose_level(world, random)
    if len(methods) > 1 and others and level != first.level and random.random() < 0.6:
        methods.remove(others[0])
        world.policies.append(Policy("second", level, others[:1]))
    # In one policy, a token and a login are always alternatives.
    if "jwt" in first.any_of and "oidc" in methods and "oidc" not in first.any_of:
        first.any_of.append("oidc")
    sharing = first.any_of if random.random() < 0.5 else []
    for policy in world.policies:
        policy.identity_headers = {method: "x-role" if method in sharing else f"x-{method.lower()}-role"
                                   for method in policy.methods if method != "addresses"}


def place_credentials(world: World) -> None:
    """Two credentials share Authorization only if they are alternatives."""
    is_taken = "basicAuth" in world.methods and not {"basicAuth", "jwt"} <= set(world.policies[0].any_of)
    bearer = "x-token" if is_taken else "authorization"
    world.credential_headers = {"basicAuth": "authorization", "jwt": bearer, "oidc": "cookie", "externalAuth": "x-ticket",
                                "apiKeys": bearer if "key-as-bearer" in world.features else "x-api-key"}


def add_exemptions(world: World, random: Random) -> None:
    exemptions = world.policies[0].exemptions
    if "exempt-path" in world.features:
        choices = [["/public"]] * 4 + [["/admin/health"]] * 3 + [["/"]]
        if "rewrite" in world.features:
            choices = [["/public"], ["/v1/public"], ["/v1/public"], ["/public", "/v1/public"]]
        exemptions += [Exemption(prefix=prefix) for prefix in random.choice(choices)]
    if "exempt-host" in world.features:
        exemptions.append(Exemption(LOGIN_HOST, random.choice([None, None, None, "/realms", "/public"])))
    if "exempt-method" in world.features:
        exemptions.append(Exemption(prefix=random.choice([None, None, "/public"]), methods=random.choice([("GET",), ("GET", "POST")])))


def add_require(world: World, random: Random) -> None:
    verifier = next(policy for policy in world.policies if set(policy.methods) & set(WITH_CLAIMS))
    if random.random() < 0.4:
        verifier.require = "policy" if random.random() < 0.6 else "method"
    else:
        level = Level.ROUTE if world.app.kind == "Ingress" else random.choice([Level.ROUTE, Level.RULE])
        world.policies.append(Policy("admins", level, require="policy"))


def path(*prefixes: str, negated: bool = False) -> Condition:
    return Condition("path", prefixes, negated)


def deny_rule(world: World, header: str | None, random: Random) -> list[Condition]:
    rule = [path("/admin")]
    if header:
        rule.append(random.choice([Condition("header", (ADMIN,), True, header), Condition("header", (USER,), False, header)]))
    elif random.random() < 0.6:
        rule.append(random.choice([
            path("/admin/health", negated=True), Condition("method", ("DELETE",)), Condition("header", (ADMIN,), True, PLAIN_HEADER),
            Condition("host", (APP_HOST,)), Condition("host", (OTHER_HOST,), True),
            Condition("address", (OFFICE,)), Condition("address", (OFFICE,), True),
        ]))
    if ports := random.choice([[], [MAIN_PORT], world.ports]):
        rule.append(Condition("port", tuple(ports)))
    return rule


def deny_rules(world: World, header: str | None, random: Random) -> list[list[Condition]]:
    rules = [deny_rule(world, header, random)]
    if not header or random.random() < 0.7:
        return rules
    mistake = random.choice([[(header, ADMIN), (header, USER)], [(misspelt(header), ADMIN)]])
    return [[path("/admin"), Condition("header", (user,), True, name)] for name, user in mistake]


def allow_rules(header: str | None, random: Random) -> list[list[Condition]]:
    not_admin = [path("/admin", negated=True)]
    if header:
        is_admin = Condition("header", (ADMIN,), False, header)
        return random.choice([[[is_admin]], [[path("/admin"), is_admin], not_admin], [[Condition("header", (USER,), True, header)]]])
    return random.choice([
        [not_admin],
        [not_admin, [path("/public", negated=True)]],
        [not_admin, [Condition("method", ("DELETE",), True)]],
        [not_admin, [Condition("address", (OFFICE,))]],
        [[path("/home", "/public", "/realms", "/v1/home")]],
        [[Condition("method", ("GET", "POST"))]],
        [[Condition("method", ("DELETE",), True)]],
        [[Condition("host", (APP_HOST, LOGIN_HOST))]],
        [[Condition("port", (MAIN_PORT,))]],
    ])


def add_authorizations(world: World, random: Random) -> None:
    actions = [action for action in ("ALLOW", "DENY") if action in world.features]
    headers = {}
    if "header-condition" in world.features:
        actions = actions or [random.choice(["ALLOW", "DENY"])]
        headers[random.choice(actions)] = random.choice(world.identity_headers)
    if "ALLOW" in actions:
        world.authorizations.append(Authorization("ALLOW", allow_rules(headers.get("ALLOW"), random)))
    if "DENY" in actions:
        world.authorizations.append(Authorization("DENY", deny_rules(world, headers.get("DENY"), random)))
