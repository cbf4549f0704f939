"""Waits for a condition for a bounded time, and repeats an action in the background."""

import contextlib
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from typing import TypeVar

from testkit import Failure
from testkit.process import Process

INTERVAL = 0.05
Value = TypeVar("Value")


def poll(read: Callable[[], Value], seconds: float, interval: float = INTERVAL, until: Callable[[Value], object] = bool) -> Value:
    """Calls `read` until `until` accepts its result or the time is up. Returns the last result in both cases."""
    deadline = time.monotonic() + seconds
    while not until(value := read()) and time.monotonic() < deadline:
        time.sleep(interval)
    return value


def remaining(problems: Callable[[], Value], seconds: float, interval: float = INTERVAL) -> Value:
    """Polls until there are no problems. Returns those that remain when the time is up."""
    return poll(problems, seconds, interval, until=lambda found: not found)


def wait_until(what: str, condition: Callable[[], object], processes: Sequence[Process], seconds: float = 90,
               interval: float = INTERVAL) -> None:
    """Fails with the processes' logs unless the condition holds in time, and at once if one of them exits.

    `what` continues "did not", after the name of the first process.
    """
    def holds() -> object:
        for process in processes:
            process.check_running()
        return condition()

    if not poll(holds, seconds, interval):
        logs = "\n".join(process.log_tail() for process in processes)
        raise Failure(f"{processes[0].log.stem} did not {what} within {seconds:g} s\n{logs}")


@contextlib.contextmanager
def repeating(action: Callable[[], object], interval: float) -> Iterator[None]:
    """Calls `action` in another thread, at once and after each interval, until the block ends."""
    done = threading.Event()

    def repeat() -> None:
        action()
        while not done.wait(interval):
            action()

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
