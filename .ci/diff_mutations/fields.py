"""Checks the mutants against the schemas of meshgate's CRDs, so that a new field has to be tested or excused."""

from collections.abc import Iterator
from fnmatch import fnmatchcase
from pathlib import Path

import yaml

from testkit.objects import Object

CRDS = Path(__file__).parents[2] / "manifests/base"

# The fields that no configuration has, by reason.
UNUSED = {
    "the client does not see logs": ["GatewayParameters.accessLog*", "RoutePolicy.accessLog"],
    "needs a cluster": ["GatewayParameters.service.*"],
    "needs several nodes": ["GatewayParameters.nodeSelector.*"],
    "needs a client in the mesh": ["AuthorizationPolicy.*.serviceAccount.*", "EgressPolicy.*"],
    "the client has no UDP": ["GatewayParameters.http3", "GatewayParameters.ingress.udpServices.*"],
}
# The fields that are mutated, but whose valid mutants need not change a response, by reason.
NOT_SHOWN = {
    "valid only together with the fields beside it": [
        "*ources.type", "RoutePolicy.backend.loadBalancing.type", "*.group", "*Ref.kind", "*Refs.kind", "*.namespace",
        "RoutePolicy.backend.standby.kind",
    ],
    "shows only over time or under load": [
        "RoutePolicy.backend.ejection.duration", "RoutePolicy.backend.healthCheck.*Threshold", "RoutePolicy.backend.healthCheck.timeout",
        "RoutePolicy.backend.maxRequestsPerEndpoint", "RoutePolicy.backend.slowStart", "RoutePolicy.externalAuth.cache.ttl",
        "RoutePolicy.retry.backoff", "RoutePolicy.timeouts.send", "GatewayParameters.timeouts.*",
        "RoutePolicy.backend.healthCheck.interval", "RoutePolicy.backend.healthCheck.statuses", "RoutePolicy.rateLimits.per",
        "RoutePolicy.maxConcurrentRequests",
    ],
    "the Gateway is in the namespace of the pods": ["AuthorizationPolicy.*.gateway.allNamespaces"],
    "shows only in metrics, or with several peers": ["RoutePolicy.rateLimits.name", "RoutePolicy.rateLimits.scope"],
}


def leaves(name: str, schema: Object) -> Iterator[str]:
    schema = schema.get("items", schema)
    if "properties" not in schema:
        yield name
    for child, nested in schema.get("properties", {}).items():
        yield from leaves(f"{name}.{child}", nested)


def declared() -> Iterator[str]:
    for file in sorted(CRDS.glob("crd*.yaml")):
        for crd in filter(None, yaml.safe_load_all(file.read_text())):
            for version in crd["spec"]["versions"]:
                yield from leaves(crd["spec"]["names"]["kind"], version["schema"]["openAPIV3Schema"]["properties"]["spec"])


def missing(present: set[str], excuses: dict[str, list[str]]) -> list[str]:
    """The fields that are neither present nor excused. A map is present if one of its keys is."""
    patterns = [pattern for listed in excuses.values() for pattern in listed]
    return [name for name in declared() if not any(fnmatchcase(name, pattern) for pattern in patterns)
            and not any(f"{other}.".startswith(f"{name}.") for other in present)]
