"""What the benchmark needs from Linux: a private network, pinned processes, and their CPU time and memory."""

import contextlib
import ctypes
import fcntl
import os
import resource
import signal
import socket
import struct
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path

MTU = 1500
CLONE_NEWUSER, CLONE_NEWNET = 0x10000000, 0x40000000
SIOCSIFFLAGS, SIOCSIFMTU, IFF_UP = 0x8914, 0x8922, 1
PR_SET_PDEATHSIG = 1
LIBC = ctypes.CDLL(None, use_errno=True)


class Failure(Exception):
    """A measurement could not be taken, or cannot be trusted."""


def enter_private_network() -> None:
    """Moves this process into a new network namespace, whose loopback has the MTU of Ethernet."""
    user, group = os.geteuid(), os.getegid()
    if LIBC.unshare(CLONE_NEWNET | (CLONE_NEWUSER if user else 0)):
        raise Failure(f"cannot create a network namespace ({os.strerror(ctypes.get_errno())}): run as root")
    if user:
        Path("/proc/self/setgroups").write_text("deny")
        Path("/proc/self/uid_map").write_text(f"{user} {user} 1")
        Path("/proc/self/gid_map").write_text(f"{group} {group} 1")
    with socket.socket() as control:
        fcntl.ioctl(control, SIOCSIFMTU, struct.pack("16si20x", b"lo", MTU))
        fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sh22x", b"lo", IFF_UP))


def raise_open_files() -> int:
    """Raises the soft limit of open files to the hard limit, and returns it."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    return hard


def machine() -> str:
    """Describes the hardware and the kernel."""
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    model = next((line.partition(": ")[2] for line in lines if line.startswith("model name")), os.uname().machine)
    return f"{os.cpu_count()} cores of {model}, Linux {os.uname().release}"


def output(command: Sequence[str | Path], seconds: float = 60) -> str:
    """Runs a program to its end and returns what it printed."""
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=seconds)
    if done.returncode:
        raise Failure(f"{command[0]} exited with code {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout + done.stderr


class Process(contextlib.AbstractContextManager["Process"]):
    """A program pinned to one core. It is killed when its context or the benchmark ends."""

    def __init__(self, command: Sequence[str | Path], core: int, log: Path, inherit: Sequence[int] = ()) -> None:
        def prepare() -> None:
            os.sched_setaffinity(0, {core})
            LIBC.prctl(PR_SET_PDEATHSIG, int(signal.SIGKILL))

        self.name, self.log = log.stem, log
        with log.open("wb") as file:
            self.child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file,
                                          preexec_fn=prepare, start_new_session=True, pass_fds=inherit)
        self.proc = Path(f"/proc/{self.child.pid}")

    def __exit__(self, *_: object) -> None:
        if self.child.poll() is None:
            os.killpg(self.child.pid, signal.SIGKILL)
        self.child.wait()

    def failure(self, what: str) -> Failure:
        """An error that ends with the last lines of the log."""
        return Failure("\n".join([f"{self.name} {what}", *self.log.read_text(errors="replace").splitlines()[-10:]]))

    def cpu_by_thread(self) -> Counter[str]:
        """CPU time so far in nanoseconds, by thread name."""
        if self.child.poll() is not None:
            raise self.failure("has exited")
        times: Counter[str] = Counter()
        for task in (self.proc / "task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                times[(task / "comm").read_text().strip()] += int((task / "schedstat").read_text().split()[0])
        return times

    def memory(self, field: str = "VmRSS") -> int:
        """A field of /proc/PID/status, in bytes."""
        for line in (self.proc / "status").read_text().splitlines():
            if line.startswith(f"{field}:"):
                return int(line.split()[1]) * 1024
        raise self.failure("has exited")


def wait_until(what: str, condition: Callable[[], bool], processes: Sequence[Process], seconds: float = 90) -> None:
    """Polls until the condition holds. Fails at once if one of the processes exits."""
    deadline = time.monotonic() + seconds
    while not condition():
        for process in processes:
            if process.child.poll() is not None:
                raise process.failure("has exited")
        if time.monotonic() > deadline:
            raise processes[0].failure(f"did not {what} within {seconds:g} s")
        time.sleep(0.05)
