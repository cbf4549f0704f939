"""Turns the rounds of a row into text."""

import statistics
from collections.abc import Sequence

from rows.sample import Sample
from rows.table import Row

Round = dict[str, Sample]


def number(value: float) -> str:
    """A figure with about three significant digits, or all digits before the point."""
    return f"{value:,.{0 if value >= 100 else 1 if value >= 10 else 2}f}"


def median_and_range(values: Sequence[float]) -> str:
    """As `median [min-max]`."""
    return f"{number(statistics.median(values))} [{number(min(values))}-{number(max(values))}]"


def figures(rounds: Sequence[Round]) -> list[str]:
    """A line for each contender, followed by its notes."""
    lines = []
    for name in rounds[0]:
        samples = [each[name] for each in rounds]
        labels = dict.fromkeys(label for sample in samples for label in sample.details)
        medians = {label: statistics.median(sample.details.get(label, 0) for sample in samples) for label in labels}
        details = ", ".join(f"{number(value)} {label}" for label, value in medians.items())
        lines.append(f"{name:9} {median_and_range([sample.value for sample in samples]):26} {details}".rstrip())
        lines += [f"{'':9} {note}" for note in dict.fromkeys(sample.note for sample in samples) if note]
    return lines


def judged(paired: Sequence[float], target: float | None) -> str:
    """The ratios of all rounds, and whether their median meets the target."""
    verdict = f", target {target}: {'met' if statistics.median(paired) <= target else 'MISSED'}" if target else ""
    return median_and_range(paired) + verdict


def ratios(row: Row, rounds: Sequence[Round]) -> list[str]:
    """meshgate's ratio to each other contender, and each variant's ratio to meshgate, computed within each round."""
    bases = {name: [each[name].value for each in rounds] for name in rounds[0] if name not in ("meshgate", *row.variants)}
    if row.published:
        bases[row.published[0]] = [row.published[1]] * len(rounds)
    lines = []
    for name, values in bases.items():
        paired = [each["meshgate"].value / base for each, base in zip(rounds, values, strict=True)]
        lines.append(f"meshgate / {name}: {judged(paired, None if name == 'baseline' else row.target)}")
    for name, target in row.variants.items():
        paired = [each[name].value / each["meshgate"].value for each in rounds]
        lines.append(f"{name} / meshgate: {judged(paired, target)}")
    if row.band:
        low, high = row.band
        met = low <= statistics.median(each["meshgate"].value for each in rounds) <= high
        lines.append(f"target {number(low)} to {number(high)}: {'met' if met else 'MISSED'}")
    return lines


def summary(row: Row, rounds: Sequence[Round]) -> str:
    """The row in one line."""
    value = number(statistics.median(each["meshgate"].value for each in rounds))
    return "; ".join([f"{value} {row.unit}", *ratios(row, rounds)])
