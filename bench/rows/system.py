"""Describes the machine."""

import os
from pathlib import Path


def machine() -> str:
    """The hardware and the kernel."""
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    model = next((line.partition(": ")[2] for line in lines if line.startswith("model name")), os.uname().machine)
    return f"{os.cpu_count()} cores of {model}, Linux {os.uname().release}"
