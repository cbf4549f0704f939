"""Finds what two peers have done differently with one request."""

import re
from collections.abc import Iterator

from diff_mutations.client import Observation

# The general differences in docs/guides/ingress-to-gateway-api.md. No request provokes the others.
GENERAL = {("request_header", name) for name in ("x-request-id", "x-original-forwarded-for", "x-original-forwarded-host")}
CLOCKS = {("response_header", "date"), ("response_header", "expires")}
REQUEST_ID = re.compile(r"\b[0-9a-f]{32}\b")


class Exchange(Observation):
    """Hides less than an Observation, which takes every long word for a random value, even a host name."""

    def add(self, aspect: str, name: str, value: str) -> None:
        if (aspect, name) not in GENERAL:
            self.details.setdefault((aspect, name), []).append("*" if (aspect, name) in CLOCKS else REQUEST_ID.sub("*", value))


def disagreements(before: Exchange, after: Exchange) -> Iterator[tuple[str, str]]:
    """Yields what differs, and how. After another status or pod, the details would only be noise."""
    if before.status != after.status:
        yield f"{before.status or 'no response'} becomes {after.status or 'no response'}", ""
    elif before.pods != after.pods:
        yield "pods", f"{before.pods} become {after.pods}"
    else:
        for aspect, name in sorted(before.details | after.details):
            old, new = (side.details.get((aspect, name)) for side in (before, after))
            if old != new:
                yield f"{aspect.replace('_', ' ')} {name}", f"{old!s:.300} becomes {new!s:.300}"
