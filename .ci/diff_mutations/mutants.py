"""Derives the mutants of a configuration: each object, field and item is deleted, each value changed, and each list reversed."""

import copy
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from diff_mutations.configuration import Configuration
from testkit.objects import Object

Location = tuple[str | int, ...]

# A value changes to each other value of its groups, so that most mutants are valid.
ALTERNATIVES: list[Sequence[object]] = [
    *([name, f"{name}2"] for name in ("app", "auth", "id", "ca", "server", "users", "keys", "login", "default/ca", "client-id")),
    ["<jwks>", "<jwks2>"], ["<ca.crt>", "<ca2.crt>"], ["a.test", "b.test"], ["http", "https"], ["on", "off"], ["any", "all"],
    ["GET", "POST"], ["PUT", "DELETE"], ["ALLOW", "DENY"], ["In", "NotIn"], ["Same", "All"], ["HTTP", "HTTPS"],
    ["Exact", "PathPrefix", "RegularExpression"], ["Exact", "Prefix", "ImplementationSpecific"],
    ["ForwardAuth", "IngressNginx"], ["Standard", "IngressNginx"], ["HTTP", "GRPC"], ["gzip", "br"], ["Strict", "Lax", "Omit"],
    ["Header", "Cookie", "Query"], ["Address", "Global"], ["Enforce", "Count"], ["Cluster", "Peer"], ["ConfigMap", "Secret"],
    ["client_secret_post", "client_secret_basic"], ["Leaf", "Chain", "Disabled"], ["Required", "Optional"], ["Full", "Partial"],
    ["AllowValidOnly", "AllowInsecureFallback"], ["Permanent", "Session"], ["1.2", "1.3"], ["TLSv1.2", "TLSv1.3"],
    ["HTTPRoute", "GRPCRoute"], ["HTTP1", "HTTP2"], ["127.0.2.1", "127.0.2.2"], ["optional", "optional_no_ca"], [301, 302], [307, 308],
]


@dataclass(frozen=True)
class Mutant:
    configuration: Configuration
    location: Location
    # None deletes what is at the location.
    value: object

    def __str__(self) -> str:
        change = "deleted" if self.value is None else "reversed" if isinstance(self.value, list) else f"= {self.value!r}"
        return f"{self.configuration.name}: {'.'.join(map(str, self.location))} {change}"

    def objects(self) -> Object:
        objects = copy.deepcopy(self.configuration.objects)
        parent: Any = objects
        for step in self.location[:-1]:
            parent = parent[step]
        if self.value is None:
            del parent[self.location[-1]]
        else:
            parent[self.location[-1]] = self.value
        return objects

    @property
    def field(self) -> str:
        """Such as `RoutePolicy.jwt.providers.issuer`."""
        kind = str(self.location[0]).partition("/")[0]
        return ".".join([kind, *(step for step in self.location[1:] if isinstance(step, str))])


def other_texts(text: str) -> list[str]:
    if amount := re.fullmatch(r"(\d+)(ms|s|m|h|k|Ki)", text):
        return [f"{int(amount[1]) * 4}{amount[2]}"]
    if network := re.fullmatch(r"([\d.]+)/(\d+)", text):
        return [f"{network[1]}/{int(network[2]) + step}" for step in (-1, 1)]
    if text.endswith("\n"):
        # A snippet loses each line, and the last word of each directive changes.
        lines = [text.replace(line, "", 1) for line in text.splitlines(keepends=True)]
        return lines + [f"{text[:end.start()]}x{text[end.start():]}" for end in re.finditer(r'(?<=[a-z])"?[;)]', text)]
    return [f"{text}x", *([text[:-1]] if text[-1:] in ("$", "?", "/") else []), *([text[1:]] if text.startswith("^") else [])]


def other_values(value: object) -> list[object]:
    if isinstance(value, bool):
        return [not value]
    if listed := [other for group in ALTERNATIVES if value in group for other in group if other != value]:
        return listed
    if isinstance(value, int):
        return [value + 1]
    if isinstance(value, str):
        return [*other_texts(value)]
    return [value[::-1]] if isinstance(value, list) and len(value) > 1 else []


def walk(value: object, location: Location = ()) -> Iterator[tuple[Location, object]]:
    children = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    for step, child in children:
        yield (*location, step), child
        yield from walk(child, (*location, step))


def of(configuration: Configuration) -> list[Mutant]:
    return [Mutant(configuration, location, other) for location, value in walk(configuration.objects)
            for other in (None, *other_values(value))]
