"""Builds the file of `--json`."""

import dataclasses
import json
import statistics
from collections.abc import Sequence

from rows import report, system
from rows.options import Options
from rows.report import Round
from rows.sample import Sample
from rows.scenarios import SCENARIOS
from rows.traffic import SATURATED_PERCENT


def scenario_sample(sample: Sample) -> dict[str, float]:
    """A sample of `traffic.utilization`. A round with a failed request yields no sample, so `errors` is 0."""
    details = sample.details
    return {
        "us": sample.value, "rate": details["req/s"], "resident_mib": details["MiB resident"], "busy": details["% busy"] / 100,
        "load_busy": details["% load busy"] / 100, "dials_per_1000": details["dials/k"],
        "generator_limited": details["% busy"] < SATURATED_PERCENT, "errors": 0,
    }


def scenario(name: str, rounds: Sequence[Round]) -> dict[str, object]:
    """The samples of a scenario by contender, and its ratios."""
    compared = [{"cell": pair.name, "base": pair.base, "bar": pair.target,
                 "ratio": {"median": statistics.median(ratios), "min": min(ratios), "max": max(ratios)}}
                for pair, ratios in report.paired_ratios(SCENARIOS[name], rounds).items()]
    cells = [{"cell": cell, "samples": [scenario_sample(each[cell]) for each in rounds]} for cell in rounds[0]]
    return {"scenario": name, "note": SCENARIOS[name].note, "cells": cells, "compared": compared}


def document(options: Options, setup: str, results: dict[str, list[Round]]) -> str:
    """All rounds so far."""
    timed = [scenario(name, rounds) for name, rounds in results.items() if name in SCENARIOS and not options.count]
    return json.dumps({"setup": setup, "machine": system.machine(), "versions": options.versions, "absent": options.absent,
                       "rounds": options.rounds, "rows": results, "scenarios": timed}, default=dataclasses.asdict)
