"""Memory cgroups for peers and helpers: one with a limit of a fault's choice, or under chaos/vm one for every process."""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

# The mount, the controller in /proc/self/cgroup, and the file with the limit, for versions 1 and 2.
VERSIONS = [("/sys/fs/cgroup/memory", "memory", "memory.limit_in_bytes"), ("/sys/fs/cgroup", "", "memory.max")]
ROLES = ("gateway", "reconciler", "helper")
# Environment variables: the version 2 cgroup below which every process gets its own, and the limit of a role in bytes.
PARENT = "CHAOS_CGROUP"
LIMIT = "CHAOS_MEMORY_{}"


def create(name: str, limit: int) -> Path | None:
    """Makes a cgroup with a limit in bytes, below this program's own, whose limits so still hold.

    Returns None if this machine allows none.
    """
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
            # Version 1 counts socket buffers only if they have a limit of their own.
            if (sockets := folder / "memory.kmem.tcp.limit_in_bytes").exists():
                sockets.write_text(str(limit), encoding="ascii")
            return folder
        folder.rmdir()
    return None


def wrapper(folder: Path) -> list[str]:
    """The words to put before a command so that it runs in the cgroup."""
    return ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(folder / "cgroup.procs")]


def delegate(folder: Path) -> None:
    """Passes all controllers of a version 2 cgroup on to its children."""
    controllers = (folder / "cgroup.controllers").read_text(encoding="ascii").split()
    (folder / "cgroup.subtree_control").write_text(" ".join(f"+{name}" for name in controllers), encoding="ascii")


def prepare_roles(parent: Path, limits: dict[str, int]) -> None:
    """Turns `role_wrapper` on for this program and its descendants."""
    parent.mkdir()
    (parent / "cgroup.subtree_control").write_text("+memory", encoding="ascii")
    os.environ[PARENT] = str(parent)
    os.environ.update({LIMIT.format(role.upper()): str(limit) for role, limit in limits.items()})


def role_wrapper(role: str, name: str) -> list[str]:
    """The words that start a process in a new cgroup with its role's limit, as a container would. None outside chaos/vm."""
    if PARENT not in os.environ:
        return []
    folder = Path(tempfile.mkdtemp(prefix=f"{role}.{name}.", dir=os.environ[PARENT]))
    # An unprivileged peer reads its limit there.
    folder.chmod(0o755)
    (folder / "memory.max").write_text(os.environ.get(LIMIT.format(role.upper()), "max"), encoding="ascii")
    return wrapper(folder)


def members(role: str) -> list[Path]:
    """The cgroups that `role_wrapper` has made. They outlive their processes."""
    return sorted(Path(os.environ[PARENT]).glob(f"{role}.*"))


def oom_kills(folder: Path) -> int:
    events = dict(line.split() for line in (folder / "memory.events").read_text(encoding="ascii").splitlines())
    return int(events["oom_kill"])
