"""The parts of `.ci/suites`. To add a suite, add it to catalog.py."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
CACHE = Path.home() / ".cache/meshgate"
