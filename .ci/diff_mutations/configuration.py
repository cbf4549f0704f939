"""Reads the files in configurations/.

A file has several configurations by name. Each has `objects`, which are mutated, and `requests`. It also gets the objects
of shared.yaml, and those of the group there that `uses` names. An object is written as `Kind/name: spec`.
"""

import itertools
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import yaml

from diff_mutations import pods
from testkit.objects import GATEWAY_API, MESHGATE_API, NETWORKING_API, Object, make

HERE = Path(__file__).parent
VERSIONS = {
    **dict.fromkeys(["RoutePolicy", "AuthorizationPolicy", "GatewayParameters"], MESHGATE_API),
    **dict.fromkeys(["Ingress", "IngressClass", "NetworkPolicy"], NETWORKING_API),
    **dict.fromkeys(["Secret", "ConfigMap", "Service", "Pod", "Namespace"], "v1"),
    "ClusterTrustBundle": "certificates.k8s.io/v1",
}
CLUSTER_SCOPED = {"GatewayClass", "IngressClass", "ClusterTrustBundle", "Namespace"}


@dataclass(frozen=True)
class Request:
    """In a file, each field may be a list, and all combinations are sent. A URL that is only a path is on http://a.test."""

    url: str = "/"
    method: str = "GET"
    headers: dict[str, str] = field(default_factory=dict)
    source: str = "127.0.0.1"
    body_size: int = 0
    chunked: bool = False
    certificate: str | None = None
    max_tls: str = "TLSv1_3"
    # The client address in a PROXY protocol header.
    proxied: str | None = None
    # Whether it keeps cookies, and logs in when it is sent to the identity provider.
    browser: bool = False
    # The number of calls to pods to wait for, where some may follow the response.
    calls: int = 0

    def __str__(self) -> str:
        rest = {name: value for name, value in vars(self).items() if name not in ("url", "method") and value != getattr(Request(), name)}
        return f"{self.method} {self.url} {rest or ''}"[:200]


@dataclass(frozen=True)
class Configuration:
    name: str
    objects: Object
    shared: Object
    requests: list[Request]

    def manifests(self, objects: Object, values: dict[str, str]) -> list[Object]:
        """All manifests, with `objects` in place of its own."""
        merged = self.shared | {key: self.shared.get(key, {}) | spec for key, spec in objects.items()}
        return [*pods.manifests(), *itertools.starmap(manifest, filled(merged, values).items())]


def filled(document: Object, values: dict[str, str]) -> Object:
    """Replaces each `<name>` with its value."""
    return json.loads(re.sub(r"<([\w.]+)>", lambda found: json.dumps(values[found[1]])[1:-1], json.dumps(document)))


def manifest(key: str, spec: Object) -> Object:
    """Besides its own fields, `spec` may have `labels`, `annotations`, `status`, and ingress-nginx's annotations in `nginx`."""
    kind, _, name = key.partition("/")
    annotations = {f"nginx.ingress.kubernetes.io/{name}": value for name, value in spec.pop("nginx", {}).items()}
    metadata = {"labels": spec.pop("labels", {}), "annotations": as_strings(annotations | spec.pop("annotations", {}))}
    fields: Object = {"status": spec.pop("status")} if "status" in spec else {}
    if kind == "Secret":
        fields = {"stringData": spec, "type": "kubernetes.io/tls" if "tls.key" in spec else "Opaque"}
    else:
        fields |= {"data": as_strings(spec)} if kind == "ConfigMap" else {"spec": spec}
    is_qualified = kind in CLUSTER_SCOPED or "/" in name
    return make(VERSIONS.get(kind, GATEWAY_API), kind, name if is_qualified else f"default/{name}", metadata, **fields)


def as_strings(values: Object) -> dict[str, str]:
    return {name: value if isinstance(value, str) else json.dumps(value) for name, value in values.items()}


def combinations(entry: Object) -> Iterator[Request]:
    for values in itertools.product(*(value if isinstance(value, list) else [value] for value in entry.values())):
        fields = dict(zip(entry, values, strict=True))
        url = fields.pop("url", "/")
        yield Request(f"http://a.test{url}" if url.startswith("/") else url, **fields)


def read_all() -> Iterator[Configuration]:
    groups = yaml.safe_load((HERE / "shared.yaml").read_text())
    for file in sorted((HERE / "configurations").glob("*.yaml")):
        # JSON has no aliases, so a mutation changes only one place.
        for name, entry in json.loads(json.dumps(yaml.safe_load(file.read_text()))).items():
            shared = groups["always"] | groups[entry.get("uses", "always")]
            yield Configuration(name, entry["objects"], shared, [one for many in entry["requests"] for one in combinations(many)])
