"""Runs programs, and reads their CPU time and memory."""

from __future__ import annotations

import contextlib
import ctypes
import os
import resource
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from testkit import Failure, namespaces

LOG_LINES = 10
STOP_SECONDS = 30
SYS_PIDFD_OPEN = 434


def output(command: Sequence[object], seconds: float = 60) -> str:
    """Runs a program to its end and returns what it printed."""
    done = subprocess.run(list(map(str, command)), stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=seconds)
    if done.returncode:
        raise Failure(f"{command[0]} exited with code {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout + done.stderr


def stop(child: subprocess.Popen[bytes]) -> None:
    """Sends SIGSTOP, and waits for its effect: the threads run on until one of them has taken the signal."""
    child.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, child.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)


def open_pidfd(pid: int) -> int:
    """Like os.pidfd_open, which a Python lacks if it was built with old kernel headers, as conda-forge's is."""
    descriptor: int = namespaces.LIBC.syscall(ctypes.c_long(SYS_PIDFD_OPEN), pid, 0)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), f"cannot open process {pid}")
    return descriptor


def pinned(*cores: int) -> list[str]:
    """The words to put before a command so that it runs only on these cores.

    It gets a session of its own, because Linux can divide CPU time by session.
    """
    return ["setsid", "taskset", "--cpu-list", ",".join(map(str, cores))]


def raise_open_files() -> int:
    """Raises the soft limit of open files to the hard limit, and returns it."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    return hard


def memory(pid: int, field: str) -> int:
    """A field of /proc/PID/status, in bytes."""
    return int(Path(f"/proc/{pid}/status").read_text().split(f"\n{field}:")[1].split()[0]) * 1024


def descriptors(pid: int) -> int:
    """The number of files that a process has open."""
    return len(os.listdir(f"/proc/{pid}/fd"))


class Process:
    """A program with a log file. It can be started again after it has ended.

    As a context manager it starts with an empty log, and is killed when the context or the calling thread ends.
    """

    def __init__(self, command: Sequence[object], log: Path, network: Path | None = None, inherit: Sequence[int] = ()) -> None:
        """`network` is the file of its network namespace, and `inherit` lists descriptors that it keeps."""
        self.command = list(map(str, command))
        self.log = log
        self.network = network
        self.inherit = inherit
        self.child: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Process:
        self.log.write_bytes(b"")
        self._spawn(["setpriv", "--pdeathsig=KILL", *self.command])
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def _spawn(self, command: list[str]) -> None:
        with self.log.open("ab") as log, namespaces.entered(self.network) if self.network else contextlib.nullcontext():
            self.child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, pass_fds=self.inherit)

    @property
    def running(self) -> bool:
        return self.child is not None and self.child.poll() is None

    @property
    def pid(self) -> int:
        assert self.child is not None
        return self.child.pid

    @property
    def proc(self) -> Path:
        return Path(f"/proc/{self.pid}")

    def start(self) -> None:
        """Starts the program, or resumes it if it is stopped."""
        if self.running:
            self.signal(signal.SIGCONT)
        else:
            self._spawn(self.command)

    def signal(self, number: int) -> None:
        if self.child is not None:
            self.child.send_signal(number)

    def wait(self, seconds: float = 60) -> int | None:
        """Returns the exit code, or None if the program was never started."""
        return None if self.child is None else self.child.wait(seconds)

    def kill(self) -> None:
        self.signal(signal.SIGKILL)
        self.wait()

    def terminate(self) -> None:
        """Sends SIGTERM, and fails unless the program then exits with code 0."""
        self.signal(signal.SIGTERM)
        try:
            code = self.wait()
        except subprocess.TimeoutExpired:
            raise self.failure("did not exit after SIGTERM") from None
        if code:
            raise self.failure(f"exited with code {code} after SIGTERM")

    def log_tail(self) -> str:
        """The last lines of the log, below a heading."""
        lines = self.log.read_text(errors="replace").splitlines()[-LOG_LINES:]
        return "\n  ".join([f"{self.log.name} ({'running' if self.running else 'exited'}):", *(line[:300] for line in lines)])

    def failure(self, what: str) -> Failure:
        """An error that ends with the last lines of the log."""
        return Failure(f"{self.log.stem} {what}\n{self.log_tail()}")

    def check_running(self) -> None:
        if not self.running:
            raise self.failure("has exited")

    def cpu_by_thread(self) -> Counter[str]:
        """CPU time so far in nanoseconds, by thread name."""
        self.check_running()
        times: Counter[str] = Counter()
        for task in (self.proc / "task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                times[(task / "comm").read_text().strip()] += int((task / "schedstat").read_text().split()[0])
        return times

    def cpu_seconds(self) -> float:
        """CPU time so far. Unlike `cpu_by_thread`, it includes the threads that have ended."""
        self.check_running()
        # The ID that clock_getcpuclockid(3) returns.
        return time.clock_gettime(~self.pid << 3 | 2)

    def memory(self, field: str = "VmRSS") -> int:
        """A field of /proc/PID/status, in bytes."""
        self.check_running()
        return memory(self.pid, field)

    def descriptors(self) -> int:
        return descriptors(self.pid)


class ProcessGroup(Process):
    """A program that starts others. When the context ends, it gets SIGTERM and time to clean up; then its whole session is killed."""

    def __init__(self, command: Sequence[object], log: Path, cwd: Path) -> None:
        super().__init__(["setsid", "env", "--chdir", cwd, *command], log)

    def __exit__(self, *_: object) -> None:
        self.signal(signal.SIGTERM)
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.wait(STOP_SECONDS)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.pid, signal.SIGKILL)
        # `timeout` moves its command to another process group.
        for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
            with contextlib.suppress(ProcessLookupError):
                if os.getsid(pid) == self.pid:
                    os.kill(pid, signal.SIGKILL)
        self.wait()
