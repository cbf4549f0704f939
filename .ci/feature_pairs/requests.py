"""Chooses the requests to a world."""

import itertools
from collections import defaultdict
from random import Random

from feature_pairs import oracle
from feature_pairs.model import (ADMIN, APP_HOST, INTRUDER, LEGACY_HOST, LOGIN_HOST, OFFICE, OTHER_HOST, OUTSIDE, USER, Credentials,
                                 Request, World)
from feature_pairs.oracle import Verdict

MAX_CANDIDATES = 800
MAX_REQUESTS = 120
# Each is also the path of a gRPC method.
PATHS = ["/home/index", "/admin/users", "/admin/health", "/public/logo"]


def is_grpc(world: World, request: Request) -> bool:
    return world.app.kind == "GRPCRoute" and request.host != LEGACY_HOST and request.method == "POST"


def tests_methods(world: World) -> bool:
    return "exempt-method" in world.features or any(condition.on == "method" for condition in world.conditions)


def anonymous(world: World) -> list[Request]:
    """A request without headers for each case that the world can tell apart."""
    tested = {condition.on for condition in world.conditions}
    hosts = [APP_HOST, *(LEGACY_HOST for route in world.routes if route.host == LEGACY_HOST)]
    paths = list(PATHS)
    if "host" in tested:
        hosts.append(OTHER_HOST)
    if "exempt-host" in world.features:
        hosts.append(LOGIN_HOST)
        paths.append("/realms/shop")
    if "rewrite" in world.features:
        paths += [f"/v1{path}" for path in paths]
    methods = ["GET", "POST", "DELETE"] if tests_methods(world) else ["POST" if world.app.kind == "GRPCRoute" else "GET"]
    addresses = [OFFICE, OUTSIDE] if "address" in tested or "addresses" in world.methods else [OUTSIDE]
    return [Request(*parts) for parts in itertools.product(world.ports, hosts, paths, methods, addresses)]


def clients(world: World) -> list[Credentials]:
    """Each user with every mix of valid, invalid and missing credentials that fits into the headers."""
    methods = [method for method in world.methods if method != "addresses"]
    mixes = {tuple((method, owner) for method, owner in zip(methods, owners, strict=True) if owner)
             for user in (ADMIN, USER) for owners in itertools.product((user, INTRUDER, None), repeat=len(methods))}
    return sorted(mix for mix in mixes if len({world.credential_headers[method] for method, _ in mix}) == len(mix))


def choose(world: World) -> list[tuple[Request, Verdict]]:
    """Takes requests from each class of verdict in turn, so that rare verdicts are not lost among the 401s."""
    random = Random(world.seed)
    overrides = [None, "GET", "DELETE"] if tests_methods(world) else [None]
    candidates = list(itertools.product(anonymous(world), overrides, clients(world), (None, ADMIN, USER)))
    classes = defaultdict(list)
    for plain, override, credentials, forged in random.sample(candidates, min(len(candidates), MAX_CANDIDATES)):
        request = plain._replace(override=override, credentials=credentials, forged=forged)
        verdict = oracle.decide(world, request)
        # A request with several reasons for a refusal gets through only if several checks fail.
        details = (verdict.service, *verdict.identity.values(), forged, request.port, request.host) if len(verdict.refusals) < 2 else ()
        classes[tuple(verdict.refusals), details].append((request, verdict))
    return [case for turn in itertools.zip_longest(*classes.values()) for case in turn if case][:MAX_REQUESTS]
