"""Configures peers in directory mode, where the peer with the number N has the addresses 127.N.0.0/16."""

import json
import time
from collections.abc import Iterable, Sequence
from pathlib import Path

from testkit.objects import Object
from testkit.process import Process

ADMIN_PORT = 15000
METRICS_PORT = 15020
TUNNEL_PORT = 15443
SYNC_PORT = 15444


def node_name(number: int) -> str:
    return f"node-{number}"


def own_address(number: int) -> str:
    """Where a peer serves its admin API and metrics."""
    return f"127.{number}.0.1"


def gateway_address(number: int) -> str:
    """Where a peer serves the first Gateway."""
    return f"127.{number}.1.1"


class MeshFolder:
    """The source, state, configurations and logs of one mesh."""

    def __init__(self, path: Path, program: Path) -> None:
        self.path = path
        self.program = program
        self.folders = {key: path / key for key in ("source", "run", "state")}
        for folder in self.folders.values():
            folder.mkdir(mode=0o700, exist_ok=True)

    def put(self, name: str, objects: Iterable[Object]) -> float:
        """Replaces a file of the source in one step, and returns the monotonic time of that step."""
        staged = self.path / f"{name}.new"
        staged.write_text(("\n" if name.endswith(".json") else "\n---\n").join(map(json.dumps, objects)))
        renamed = time.monotonic()
        staged.rename(self.folders["source"] / name)
        return renamed

    def command(self, name: str, number: int, settings: Object) -> list[str]:
        """Writes a peer's configuration to NAME.json, and returns the command that starts it."""
        config = self.path / f"{name}.json"
        config.write_text(json.dumps({"node": node_name(number), "number": number, **self.folders, **settings}, default=str))
        return [str(self.program), "run", "--config", str(config)]

    def peer(self, number: int, wrapper: Sequence[str] = (), **settings: object) -> Process:
        """A peer that has not started yet. `wrapper` goes before its command, and `settings` are configuration keys."""
        name = f"peer-{number}"
        return Process([*wrapper, *self.command(name, number, settings)], self.path / f"{name}.log")
