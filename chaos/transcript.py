"""The lines that chaos/run and chaos/ambient print while a fault runs."""

import collections
import textwrap
from collections.abc import Iterable

WIDTH, LABEL_WIDTH = 120, 9
# Distinct errors that one line names.
MAX_ERRORS = 3
LEGEND = """\
broke: the fault    did: another step    saw: a measurement without a limit
held or FAIL: what had to hold, and what was observed    allowed: failures that the fault is expected to cause"""


def line(label: str, text: str) -> None:
    """Prints a labeled text. Its further lines are indented."""
    start = f"  {label:<{LABEL_WIDTH}}"
    indent = " " * (len(start) + 2)
    if len(start) + len(text.partition("\n")[0]) > WIDTH:
        text = text.replace("; observed: ", ";\nobserved: ", 1)
    for part in text.splitlines():
        print(textwrap.fill(part, WIDTH, initial_indent=start, subsequent_indent=indent,
                            break_long_words=False, break_on_hyphens=False), flush=True)
        start = indent


def finding(rule: str, observed: object) -> str:
    """An expectation together with the observation."""
    return f"{rule}; observed: {observed}"


def duration(seconds: float) -> str:
    return f"{seconds * 1000:.0f} ms" if seconds < 1 else f"{round(seconds, 2):g} s"


def failed_of(errors: Iterable[str], total: int) -> str:
    """How many of `total` attempts failed, and their most frequent errors."""
    counts = collections.Counter(errors)
    failed, named = sum(counts.values()), counts.most_common(MAX_ERRORS)
    parts = [f"{count:,} x {error}" for error, count in named]
    if rest := failed - sum(count for _, count in named):
        parts.append(f"{rest:,} x other errors")
    return f"{failed:,} of {total:,} failed" + (f" ({', '.join(parts)})" if parts else "")
