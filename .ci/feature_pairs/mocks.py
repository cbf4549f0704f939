"""Runs mocks.js."""

import contextlib
import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from testkit.polling import wait_until
from testkit.process import Process

ISSUER = "http://id.test"
BACKENDS = ("app", "console", "login", "raw")


@dataclass(frozen=True)
class Mocks:
    # By the name of the Service.
    ports: dict[str, int]
    http2_ports: dict[str, int]
    key_set: str
    # By the name of the user.
    tokens: dict[str, str]


@contextlib.contextmanager
def running(folder: Path) -> Iterator[Mocks]:
    with Process(["node", "--no-warnings", Path(__file__).with_suffix(".js"), ISSUER, *BACKENDS], folder / "mocks.log") as process:
        wait_until("print its ports", lambda: process.log.read_text().endswith("}\n"), [process])
        yield Mocks(**json.loads(process.log.read_text()))
