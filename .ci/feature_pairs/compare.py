"""Compares what meshgate does in a world with what it must do."""

import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from feature_pairs import findings, oracle, requests
from feature_pairs.client import Client, Response
from feature_pairs.findings import Finding
from feature_pairs.model import ADMIN, USER, Method, Request, World
from feature_pairs.oracle import Verdict

SCHEMES: dict[Method, str] = {"basicAuth": "Basic", "jwt": "Bearer", "oidc": "Bearer", "apiKeys": "ApiKey"}
# Each has its kind, and the details.
Problems = Iterator[tuple[str, str]]


@dataclass
class Coverage:
    """What a run has exercised."""

    requests: Counter[str] = field(default_factory=Counter)
    quiet_worlds: int = 0


def check_findings(world: World, reported: dict[Finding, str], coverage: Coverage) -> Problems:
    expected = findings.expected(world)
    coverage.quiet_worlds += not expected
    for finding, situations in expected.items():
        if finding not in reported:
            for situation in situations - findings.OPTIONAL:
                yield f"no finding although {situation.value[1]}", " ".join(finding)
    for finding in sorted(reported.keys() - expected.keys()):
        yield f"unfounded {finding.code} on {finding.kind}", f"{finding.name}: {reported[finding]}"


def check_response(verdict: Verdict, response: Response) -> Problems:
    reasons = " and ".join(verdict.refusals)
    if seen := response.seen:
        if verdict.refusals:
            yield f"admitted although {reasons}", f"reached {seen['service']}"
            return
        if (seen["service"], seen["path"]) != (verdict.service, verdict.path):
            yield "wrong destination", f"reached {seen['service']}{seen['path']}, not {verdict.service}{verdict.path}"
        for header, value in verdict.identity.items():
            values = [sent for name, sent in seen["headers"].items() if name.replace("_", "-") == header]
            if values != ([value] if value else []):
                yield "wrong identity", f"the backend got {header}: {values}, not {value}"
    elif response.status not in verdict.refusals.values():
        yield f"wrong status where {reasons}" if reasons else "locked out", f"got {response.status} {response.text}"
    elif response.status == 401 and "grpc-status" not in response.headers:
        offered = ", ".join(response.headers.get_all("www-authenticate", []))
        schemes = set(re.findall(r"(?:^|, )([\w-]+)(?= |,|$)", offered))
        if not any({SCHEMES[method] for method in methods if method in SCHEMES} <= schemes for methods in verdict.challenges):
            yield "missing challenge", f"got {offered!r} for {verdict.challenges}"


def log_in(client: Client, user: str, cases: list[tuple[Request, Verdict]]) -> Problems:
    """A user must be able to log in at a page to which the session admits. Without such a page, any login will do."""
    own = [(request, verdict) for request, verdict in cases if ("oidc", user) in request.credentials]
    for request, _ in sorted(own, key=lambda case: len(case[1].refusals)):
        with_session = request._replace(method="GET")
        page = with_session._replace(credentials=tuple(entry for entry in request.credentials if entry[0] != "oidc"))
        if oracle.LOGIN_NEEDED in oracle.decide(client.world, page).refusals:
            if client.log_in(user, page):
                return
            if not oracle.decide(client.world, with_session).refusals:
                yield "cannot log in", f"{user} at {page}"


def check_requests(client: Client, coverage: Coverage) -> Problems:
    cases = requests.choose(client.world)
    for user in (USER, ADMIN):
        yield from log_in(client, user, cases)
    for request, verdict in cases:
        if any(method == "oidc" and owner not in client.sessions for method, owner in request.credentials):
            coverage.requests["not sent for lack of a session"] += 1
            continue
        coverage.requests["to refuse" if verdict.refusals else "to admit"] += 1
        for kind, details in check_response(verdict, client.send(request)):
            yield kind, f"{details}: {request}"
