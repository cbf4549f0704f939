"""The build under test: built programs with the checkout's manifests, or a folder that .ci/release wrote."""

import argparse
import dataclasses
import pathlib
import re

from app import CONFORMANCE, load_image
from mesh import Lab

MANIFESTS = CONFORMANCE.parent / "manifests"


@dataclasses.dataclass(frozen=True)
class Candidate:
    tag: str
    chart: pathlib.Path
    # A file, or the folder of a kustomization.
    manifests: pathlib.Path


def add_candidate_options(parser: argparse.ArgumentParser, required: bool) -> None:
    group = parser.add_mutually_exclusive_group(required=required)
    group.add_argument("--bin", type=pathlib.Path, metavar="DIR", help="holds the current `meshgate` and `meshctl`")
    group.add_argument("--release", type=pathlib.Path, metavar="FOLDER", help="the current version, as .ci/release wrote it")


def load_candidate(lab: Lab, options: argparse.Namespace) -> Candidate:
    """Loads its image on every node."""
    if options.release:
        lab.cluster("load", lab.run(CONFORMANCE / "image", "--release", options.release))
        chart = next(options.release.resolve().glob("meshgate-*.tgz"))
        return Candidate(chart.stem.removeprefix("meshgate-"), chart, options.release / "install.yaml")
    load_image(lab, options.bin)
    tag = re.findall(r"newTag: (\S+)", (MANIFESTS / "kustomization.yaml").read_text())[0]
    return Candidate(tag, MANIFESTS / "chart", MANIFESTS)
