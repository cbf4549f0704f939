"""The findings that a world must have, and those that it may have. Any other finding is a false alarm."""

import itertools
from collections import defaultdict
from collections.abc import Iterator
from enum import Enum
from typing import NamedTuple

from feature_pairs import oracle, requests
from feature_pairs.model import (ADMIN, APP_HOST, OFFICE, TCP_PORT, USER, WITH_CLAIMS, Authorization, Condition, Level, Policy, Route, World,
                                 misspelt)
from feature_pairs.oracle import Way


class Finding(NamedTuple):
    code: str
    kind: str
    name: str


class Situation(Enum):
    """A reason for a finding, with its code."""

    EXEMPT_ROOT = "MG0018", "the prefix / is exempt"
    HEADER_UNSET = "MG0361", "a condition covers a route on which nothing sets its header"
    HEADER_FOREIGN = "MG0361", "a condition reads a header that another namespace sets"
    HEADER_EXEMPT = "MG0361", "a condition covers requests for which the setter of its header is exempt"
    HEADER_MISSPELT = "MG0361", "a condition has a misspelling of an identity header"
    ADDRESS_FIRST = "MG0361", "a condition needs a header that a client at an allowed address does not get"
    LOGIN_OR_TOKEN = "MG0361", "a condition reads a header that a policy sets for only one of jwt and oidc"
    BAN_AVOIDED = "MG0361", "a ban reads a header that another method of `anyOf` does not set"
    LATE_MATCH = "MG0361", "a match reads a header that is set after routing"
    MATCH_UNSET = "MG0361", "a match reads a header that is set only for other requests"
    HOST_UNNAMED = "MG0362", "no route names an exempt host"
    EXEMPTION_REWRITTEN = "MG0362", "a rewrite leads out of an exemption"
    REQUIRE_EXEMPT = "MG0362", "`require` covers requests for which the verifying policy is exempt"
    REQUIRE_ANY_OF = "MG0362", "`require` refuses an alternative of `anyOf`"
    REQUIRE_NARROWS = "MG0362", "`require` refuses a credential that another policy accepts"
    TCP_CLOSED = "MG0362", "an ALLOW rule with only negated HTTP conditions closes a TCP listener"
    DENIES_ALL = "MG0362", "each of two DENY rules refuses the user whom the other leaves out"
    EXCEPTIONS_CANCEL = "MG0363", "the negated lists of two rules cancel each other"
    HOST_OPENS_WILDCARD = "MG0375", "the exemption of another route's host opens a wildcard route"
    REWRITE_AROUND_DENY = "MG0375", "a rewrite leads around a DENY"
    LISTENER_AROUND_DENY = "MG0375", "a listener leads around a DENY"
    UNPROTECTED = "MG0375", "a protected path can be reached without a restriction"
    LESS_PROTECTED = "MG0375", "a protected path can be reached with other restrictions"
    HEADER_PASSED_ON = "MG0376", "a route passes on a client's value of another route's identity header"
    HEADER_PARTLY_SET = "MG0376", "a route sets an identity header only on some of its rules or listeners"
    NO_VERIFIER = "MG0378", "nothing verifies claims before `require`"
    TCP_AUTHENTICATED = "MG0381", "authentication closes a TCPRoute"


# These may be what the author meant, and the docs promise no finding for them.
OPTIONAL = {Situation.MATCH_UNSET, Situation.REQUIRE_NARROWS, Situation.LESS_PROTECTED, Situation.HEADER_PARTLY_SET}
Found = Iterator[tuple[Situation, Route | Policy | Authorization]]


def policies_of(world: World, way: Way) -> list[Policy]:
    return oracle.covering(world, way.request.port, way)


def is_locked_out_at_office(world: World, way: Way, setter: Policy, header: str) -> bool:
    request = way.request._replace(address=OFFICE, forged=None)
    is_skipped = any(method not in oracle.deciding_methods(setter, request._replace(credentials=((method, ADMIN),)))
                     for method, name in setter.identity_headers.items() if name == header)
    anonymous, admin = (all(oracle.permits(policy, request, {header: value}) for policy in world.authorizations) for value in (None, ADMIN))
    return is_skipped and admin and not anonymous


def avoids_ban(setter: Policy, policy: Authorization, rule: list[Condition], header: str) -> bool:
    is_ban = any(condition.header == header and condition.negated == (policy.action == "ALLOW") for condition in rule)
    setting = {method for method, name in setter.identity_headers.items() if name == header}
    return is_ban and setting < set(setter.any_of)


def in_conditions(world: World, way: Way) -> Found:
    for policy in world.authorizations:
        for rule in policy.rules:
            if not all(oracle.holds(condition, policy, way.request, None) for condition in rule if condition.on != "header"):
                continue
            if any(condition.header == misspelt(header) for condition in rule
                   for covering in policies_of(world, way) for header in covering.identity_headers.values()):
                yield Situation.HEADER_MISSPELT, policy
            for header in {condition.header for condition in rule} & set(world.identity_headers):
                setter = oracle.setter_of(header, policies_of(world, way))
                if not setter:
                    yield Situation.HEADER_UNSET, policy
                elif oracle.is_foreign(world, setter):
                    yield Situation.HEADER_FOREIGN, policy
                elif {setter.identity_headers[method] == header for method in WITH_CLAIMS if method in setter.methods} == {True, False}:
                    yield Situation.LOGIN_OR_TOKEN, policy
                elif avoids_ban(setter, policy, rule, header):
                    yield Situation.BAN_AVOIDED, policy
                elif oracle.is_exempt(setter, way):
                    denies_paths = policy.action == "DENY" and any(condition.on == "path" for condition in rule)
                    if denies_paths or not oracle.permits(policy, way.request, {header: None}):
                        yield Situation.HEADER_EXEMPT, policy
                elif is_locked_out_at_office(world, way, setter, header):
                    yield Situation.ADDRESS_FIRST, policy


def in_match(world: World, way: Way) -> Found:
    if way.rule.header and way.rule.header in world.identity_headers:
        setter = oracle.setter_of(way.rule.header, policies_of(world, way))
        if not setter:
            yield Situation.MATCH_UNSET, way.route
        elif setter.level != Level.LISTENER_FILTER:
            yield Situation.LATE_MATCH, way.route


def in_exemptions(world: World, way: Way) -> Found:
    for policy in policies_of(world, way):
        for entry in oracle.exemptions_for(policy, way.request, way.request.path):
            if not oracle.exemptions_for(policy, way.request, way.backend_path):
                yield Situation.EXEMPTION_REWRITTEN, policy
            elif entry.host and entry.host != way.route.host and not oracle.needs_named_host(policy, entry):
                if any(route.host == entry.host for route in world.routes):
                    yield Situation.HOST_OPENS_WILDCARD, way.route


def in_require(world: World, way: Way) -> Found:
    policies = policies_of(world, way)
    for policy in policies:
        if policy.require != "policy" or oracle.is_exempt(policy, way):
            continue
        verifiers = [other for other in policies if other.level <= policy.level and set(other.methods) & set(WITH_CLAIMS)]
        active = [other for other in verifiers if not oracle.is_exempt(other, way)]
        if not active:
            yield Situation.REQUIRE_EXEMPT if verifiers else Situation.NO_VERIFIER, policy
        elif all(set(other.any_of) - set(WITH_CLAIMS) for other in active):
            # A token is tried before the address, so only a user with a login is locked out.
            is_mistake = any(other is policy or ("addresses" in other.any_of and "jwt" not in other.any_of) for other in active)
            yield Situation.REQUIRE_ANY_OF if is_mistake else Situation.REQUIRE_NARROWS, policy


def in_policies(world: World) -> Found:
    for policy in world.policies:
        for entry in policy.exemptions:
            if entry.prefix == "/":
                yield Situation.EXEMPT_ROOT, policy
            is_served = world.app.host != APP_HOST
            if is_served and oracle.needs_named_host(policy, entry) and all(route.host != entry.host for route in world.routes):
                yield Situation.HOST_UNNAMED, policy
    yield from ((Situation.DENIES_ALL, policy) for policy in world.authorizations if policy.action == "DENY" and len(policy.rules) > 1)
    for allow in (policy for policy in world.authorizations if policy.action == "ALLOW"):
        closes_tcp = TCP_PORT in world.ports and all(any(condition.is_http for condition in rule) for rule in allow.rules)
        if closes_tcp and any(all(condition.negated for condition in rule) for rule in allow.rules):
            yield Situation.TCP_CLOSED, allow
        if len({rule[0] for rule in allow.rules if len(rule) == 1 and rule[0].negated}) > 1:
            yield Situation.EXCEPTIONS_CANCEL, allow


def around(world: World, protected: Way, other: Way) -> Found:
    """Compares two ways on which one client reaches one path of a Service."""
    for policy in world.authorizations:
        if not oracle.permits(policy, protected.request, {}) and oracle.permits(policy, other.request, {}):
            is_open = all(oracle.permits(each, other.request, {}) for each in world.authorizations)
            is_by_host = oracle.permits(policy, protected.request._replace(host=other.request.host), {})
            if policy.action == "ALLOW" or is_by_host or not is_open:
                yield Situation.LESS_PROTECTED, other.route
            else:
                yield Situation.REWRITE_AROUND_DENY if other.rule.strips_prefix_by else Situation.LISTENER_AROUND_DENY, other.route
    remaining = policies_of(world, other)
    if any(policy not in remaining for policy in policies_of(world, protected)):
        is_open = not remaining and all(oracle.permits(policy, other.request, {}) for policy in world.authorizations)
        is_protected = not all(oracle.is_exempt(policy, protected) for policy in policies_of(world, protected))
        yield Situation.UNPROTECTED if is_open and is_protected else Situation.LESS_PROTECTED, other.route


def between_ways(world: World, ways: list[Way]) -> Found:
    by_destination = defaultdict(list)
    for way in ways:
        by_destination[way.rule.service, way.backend_path, way.request.method, way.request.address, way.request.forged].append(way)
    for alike in by_destination.values():
        for protected, other in itertools.permutations(alike, 2):
            yield from around(world, protected, other)
    distinct = {(way.route.name, way.rule.name, way.request.port): way for way in ways}
    for (one, other), header in itertools.product(itertools.permutations(distinct.values(), 2), world.identity_headers):
        if one.rule.service == other.rule.service and oracle.setter_of(header, policies_of(world, one)):
            if not oracle.setter_of(header, policies_of(world, other)):
                yield Situation.HEADER_PARTLY_SET if one.route is other.route else Situation.HEADER_PASSED_ON, other.route


def expected(world: World) -> dict[Finding, set[Situation]]:
    values = (None, ADMIN, USER) if "header-match" in world.features or "header-condition" in world.features else (None,)
    ways = [way for request in requests.anonymous(world) for value in values
            if (way := oracle.find_way(world, request._replace(forged=value), {}))]
    searches = [search(world, way) for way in ways for search in (in_conditions, in_match, in_exemptions, in_require)]
    found = defaultdict(set)
    for situation, subject in itertools.chain(in_policies(world), between_ways(world, ways), *searches):
        kind = subject.kind if isinstance(subject, Route) else "RoutePolicy" if isinstance(subject, Policy) else "AuthorizationPolicy"
        found[Finding(situation.value[0], kind, subject.name)].add(situation)
    if TCP_PORT in world.ports and any(policy.identity_headers for policy in oracle.covering(world, TCP_PORT, None)):
        found[Finding("MG0381", "TCPRoute", "raw")].add(Situation.TCP_AUTHENTICATED)
    return dict(found)
