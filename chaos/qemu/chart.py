"""Reads the default memory limits from the chart's values, without a YAML library."""

import re

from qemu import CHECKOUT
from testkit import Failure

VALUES = CHECKOUT / "manifests/chart/values.yaml"
SECTIONS = {"gateway": ("gateway",), "reconciler": ("reconciler",), "helper": ("ambient", "helper")}
UNITS = {"Mi": 1 << 20, "Gi": 1 << 30}


def section(text: str, keys: tuple[str, ...]) -> str:
    """The lines below a nested key."""
    for depth, key in enumerate(keys):
        indent = "  " * depth
        found = re.search(rf"^{indent}{key}:\n((?:{indent} .*\n|\n)*)", text, re.MULTILINE)
        if not found:
            raise Failure(f"{VALUES} has no {'.'.join(keys)}")
        text = found[1]
    return text


def memory_limits() -> dict[str, int]:
    """In bytes, by role. A role without a limit is left out."""
    values = re.sub(r"(?m)^ *#.*\n", "", VALUES.read_text())
    limits = {}
    for role, keys in SECTIONS.items():
        _, has_limits, text = section(values, (*keys, "resources")).partition("limits:")
        if found := re.match(r"[^}]*memory: (\d+)(Mi|Gi)", text):
            limits[role] = int(found[1]) * UNITS[found[2]]
        elif has_limits:
            raise Failure(f"{VALUES}: {'.'.join(keys)}.resources.limits has no memory in Mi or Gi")
    return limits
