"""The result of one contender in one round."""

from dataclasses import dataclass, field


@dataclass(frozen=True)
class Sample:
    """The row's figure, and what else helps to read it."""

    value: float
    # Further figures by label. The report shows the median of each.
    details: dict[str, float] = field(default_factory=dict)
    note: str = ""
