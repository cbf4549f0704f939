"""A memory cgroup for one peer. It is made below this program's own, whose limits so still hold."""

from __future__ import annotations

import os
from pathlib import Path

# The mount, the controller in /proc/self/cgroup, and the file with the limit, for versions 1 and 2.
VERSIONS = [("/sys/fs/cgroup/memory", "memory", "memory.limit_in_bytes"), ("/sys/fs/cgroup", "", "memory.max")]


def create(name: str, limit: int) -> Path | None:
    """Makes a cgroup with a limit in bytes. Returns None if this machine allows none."""
    entries = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text(encoding="utf-8").splitlines())
    own = {controllers: path for _, controllers, path in entries}
    for mount, controller, file in VERSIONS:
        parent = Path(mount + own.get(controller, ""))
        if controller not in own or not (parent / "cgroup.procs").exists() or not os.access(parent, os.W_OK):
            continue
        folder = parent / name
        folder.mkdir()
        # Version 2 has the file only if the parent passes the controller on.
        if (folder / file).exists():
            (folder / file).write_text(str(limit), encoding="ascii")
            return folder
        folder.rmdir()
    return None


def wrapper(folder: Path) -> list[str]:
    """The words to put before a command so that it runs in the cgroup."""
    return ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(folder / "cgroup.procs")]
