"""Cuts the link between the nodes while a group of scripts runs, at a random step of each."""

import contextlib
import random
import threading
import time
from collections.abc import Callable, Iterator

from inpod.cluster import Cluster


class Outage:
    def __init__(self, cluster: Cluster, scripts: int, dice: random.Random) -> None:
        self.cluster = cluster
        self.packets = dice.choice(("meta l4proto udp", ""))
        # Long enough for streams to move.
        self.seconds = dice.uniform(2, 4)
        # Each script passes it twice: before the cut and after it.
        self.barrier = threading.Barrier(scripts + 1)

    def run(self) -> None:
        self.barrier.wait()
        with self.cluster.cut(self.packets):
            self.barrier.wait()
            time.sleep(self.seconds)

    @contextlib.contextmanager
    def before(self, step: int) -> Iterator[Callable[[int], None]]:
        """Gives a script the function to call before each of its steps. The others need not wait for one that ends early."""
        has_passed = False

        def reach(number: int) -> None:
            nonlocal has_passed
            if number >= step and not has_passed:
                has_passed = True
                self.barrier.wait()
                self.barrier.wait()

        try:
            yield reach
        finally:
            reach(step)
