"""Runs the tools that a release is made with."""

import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PROGRAMS = ("meshgate", "meshctl")
CARGO_PACKAGES = ("-p", "meshgate-node", "-p", "meshctl")


class Failure(Exception):
    """Why there is no release."""


def run(*command: object, seconds: int = 900) -> str:
    """Runs it in the checkout, and returns its output. Its messages go to the terminal."""
    words = [str(word) for word in command]
    return subprocess.run(words, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True, timeout=seconds).stdout
