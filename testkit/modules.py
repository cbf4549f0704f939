"""Python modules that the machine may lack."""

import os
import sys
from importlib.machinery import PathFinder
from pathlib import Path

# On a machine without PyYAML, .ci/chart installs it there.
INSTALLED = Path.home() / ".cache/meshgate/chart/python"


def has_yaml() -> bool:
    return PathFinder.find_spec("yaml", [*sys.path, str(INSTALLED)]) is not None


def pass_yaml_to_children() -> None:
    """Lets the programs that this process starts import PyYAML, besides the modules that `PYTHONPATH` already has."""
    folders = [folder for folder in os.environ.get("PYTHONPATH", "").split(os.pathsep) if folder]
    os.environ["PYTHONPATH"] = os.pathsep.join(dict.fromkeys([*folders, str(INSTALLED)]))
