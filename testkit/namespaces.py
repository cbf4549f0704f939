"""Linux namespaces. They keep a test's addresses, mounts and processes apart from the machine and from other tests."""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import os
import shutil
import signal
import socket
import struct
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from testkit import Failure

CLONE_NEWUSER = 0x10000000
CLONE_NEWNET = 0x40000000
MS_BIND = 0x1000
SIOCSIFFLAGS = 0x8914
SIOCSIFMTU = 0x8922
IFF_UP = 1
CURRENT_NETWORK = Path("/proc/thread-self/ns/net")
LIBC = ctypes.CDLL(None, use_errno=True)


def call(function: str, *arguments: object) -> None:
    """Calls a function of the C library that returns 0 on success."""
    if getattr(LIBC, function)(*arguments) != 0:
        raise RuntimeError(f"{function}{arguments}: {os.strerror(ctypes.get_errno())}")


def bind_mount(source: Path, target: Path) -> None:
    target.touch()
    call("mount", bytes(source), bytes(target), None, ctypes.c_ulong(MS_BIND), None)


@contextlib.contextmanager
def entered(network: Path | None) -> Iterator[None]:
    """Moves the calling thread into the network namespace of a file, or into a new one.

    Sockets, threads and processes that it creates meanwhile stay there.
    """
    with CURRENT_NETWORK.open("rb") as home:
        if network:
            with network.open("rb") as there:
                call("setns", there.fileno(), CLONE_NEWNET)
        else:
            call("unshare", CLONE_NEWNET)
        try:
            yield
        finally:
            call("setns", home.fileno(), CLONE_NEWNET)


def enter_private_network(mtu: int = 65536) -> None:
    """Moves this process into a new network namespace that has only loopback. Call it before starting a thread."""
    user = os.geteuid()
    group = os.getegid()
    flags = ["--map-root-user"] if user else []
    # Some systems create the user namespace but grant nothing in it. There is no way back, so a child tries first.
    tried = subprocess.run(["unshare", "--net", *flags, "true"], capture_output=True, text=True, timeout=60)
    if tried.returncode:
        raise Failure(f"cannot create a network namespace ({tried.stderr.strip()}): run as root")
    call("unshare", CLONE_NEWNET | (CLONE_NEWUSER if user else 0))
    if user:
        Path("/proc/self/setgroups").write_text("deny")
        Path("/proc/self/uid_map").write_text(f"0 {user} 1")
        Path("/proc/self/gid_map").write_text(f"0 {group} 1")
    set_loopback_mtu(mtu)
    _set_loopback_up()


def _set_loopback_up() -> None:
    with socket.socket() as control:
        fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sh22x", b"lo", IFF_UP))


def set_loopback_mtu(mtu: int) -> None:
    """Call it only in a private network."""
    with socket.socket() as control:
        fcntl.ioctl(control, SIOCSIFMTU, struct.pack("16si20x", b"lo", mtu))


def rerun_isolated(keep: bool = False) -> int:
    """Runs this program again with `--inside FOLDER`, in namespaces that no process or mount outlives. Returns its exit code."""
    folder = Path(tempfile.mkdtemp(prefix="meshgate-", dir="/dev/shm"))
    folder.chmod(0o755)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    unshare = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--"]
    try:
        return subprocess.call([*unshare, sys.executable, *sys.argv, "--inside", str(folder)])
    except KeyboardInterrupt:
        return 130
    finally:
        if keep:
            print(f"The logs are in {folder}")
        else:
            shutil.rmtree(folder, ignore_errors=True)


def prepare_isolated(folder: Path, program: Path) -> None:
    """The first step inside `rerun_isolated`. The program becomes FOLDER/meshgate, where any user can run it."""
    call("mount", b"proc", b"/proc", b"proc", 0, None)
    os.umask(0o022)
    bind_mount(program, folder / "meshgate")


def prepare_for_peers(folder: Path, program: Path) -> None:
    """Like `prepare_isolated`, for peers on loopback. The meshctl beside the program becomes FOLDER/meshctl."""
    prepare_isolated(folder, program)
    bind_mount(program.with_name("meshctl"), folder / "meshctl")
    _set_loopback_up()
