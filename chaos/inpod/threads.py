"""Stops some threads of a process, as a busy machine does."""

import contextlib
import os
import re
from collections.abc import Iterator

from testkit import Failure
from testkit.namespaces import LIBC
from testkit.process import Process

PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT = 17, 0x4206, 0x4207
WAIT_ALL = 0x40000000


@contextlib.contextmanager
def stopped_threads(process: Process, name: str) -> Iterator[None]:
    """`name` is a regular expression."""
    tasks = (process.proc / "task").iterdir()
    threads = [int(task.name) for task in tasks if re.fullmatch(name, (task / "comm").read_text().strip())]
    if not threads:
        raise Failure(f"{process.log.stem} has no thread called {name}")
    with contextlib.ExitStack() as stack:
        for thread in threads:
            if LIBC.ptrace(PTRACE_SEIZE, thread, None, None) or LIBC.ptrace(PTRACE_INTERRUPT, thread, None, None):
                raise Failure(f"cannot stop a thread of {process.log.stem} by ptrace")
            os.waitpid(thread, WAIT_ALL)
            stack.callback(LIBC.ptrace, PTRACE_DETACH, thread, None, None)
        yield
