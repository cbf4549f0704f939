"""Decides whether a report of `meshctl diff` accounts for what two peers have done differently."""

from collections.abc import Iterator
from dataclasses import dataclass
from fnmatch import fnmatch

from diff_mutations.client import Observation
from testkit.objects import Object

# No configuration names this host.
UNROUTED_HOST = "c.test"
WEAKENED = {"lost_restriction", "changed_restriction"}
# These kinds describe a mechanism, such as a login or a retry, which can change any part of an exchange.
MECHANISMS = WEAKENED | {"added_restriction", "setting"}


@dataclass(frozen=True)
class Difference:
    text: str
    # The kinds of changes that account for it, whatever their subject.
    kinds: set[str]
    # A change with this subject also does.
    subject: str | None = None


def differences(before: Observation, after: Observation) -> Iterator[Difference]:
    if before.status != after.status:
        is_opened = before.status in (401, 403) and after.status == 200
        kinds = WEAKENED | {"status", "setting"} if is_opened else MECHANISMS | {"status", "backend"}
        yield Difference(f"status {before.status} becomes {after.status}", kinds, "CORS")
    elif before.pods != after.pods:
        yield Difference(f"pods {before.pods} become {after.pods}", MECHANISMS | {"status", "backend"})
    else:
        for aspect, name in sorted(before.details | after.details):
            old, new = (side.details.get((aspect, name)) for side in (before, after))
            if old != new:
                subject = "CORS" if name.startswith("access-control-") or name == "vary" else name
                if aspect == "request_header":
                    # Setting or removing a request header also removes its spelling with underscores.
                    subject = subject.replace("_", "-")
                if (aspect, name) == ("content", "response"):
                    # The media type decides whether a body is edited or compressed.
                    subject = "content-type"
                yield Difference(f"{aspect} {name}: {old!s:.200} becomes {new!s:.200}", MECHANISMS | {"status"}, subject)


def unreported(host: str | None, before: Observation, after: Observation, changes: list[Object]) -> list[str]:
    """The differences that no change on the host accounts for. Without a host, all changes count."""
    # diff reports a change of a listener on the hosts of its routes, and does not repeat it for all other hosts.
    is_unrouted = host == UNROUTED_HOST or {before.status, after.status} == {0, 404} and not before.pods + after.pods
    on_host = [change for change in changes if host is None or is_unrouted or fnmatch(host, change["host"])]
    return [difference.text for difference in differences(before, after)
            if not any(change["kind"] in difference.kinds or change["subject"] == difference.subject for change in on_host)]
