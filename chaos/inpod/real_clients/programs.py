"""Installs the pod and the clients in ~/.cache/meshgate, and knows the commands that start them."""

import fcntl
import hashlib
import shutil
import sys
from collections.abc import Iterable
from pathlib import Path

from testkit import Failure
from testkit.process import output

HERE = Path(__file__).resolve().parent
CACHE = Path.home() / ".cache/meshgate/clients"
INSTALL_SECONDS = 1500
# The folder of each client's sources.
SOURCES = {"grpc-go": HERE / "go", "grpcio": HERE / "grpcio", "grpc-java": HERE / "java", "chromium": HERE / "chromium"}
TOOLS = {"grpc-go": ["go"], "grpcio": [], "grpc-java": ["mvn", "javac"], "chromium": ["npm", "chromium-headless-shell"]}


def folder(client: str) -> Path:
    """Where a client is installed. The name changes with its sources."""
    contents = b"".join(path.read_bytes() for path in sorted(SOURCES[client].rglob("*")) if path.is_file())
    return CACHE / f"{client}-{hashlib.sha256(contents).hexdigest()[:12]}"


def install_commands(client: str) -> list[list[object]]:
    source = SOURCES[client]
    target = folder(client)
    commands: dict[str, list[list[object]]] = {
        "grpc-go": [["env", "CGO_ENABLED=0", "go", "-C", source, "build", "-trimpath", "-buildvcs=false", "-o", target, "./pod", "./client"]],
        "grpcio": [
            [sys.executable, "-m", "venv", target],
            [target / "bin/pip", "install", "--only-binary=:all:", "--requirement", source / "requirements.txt"],
        ],
        "grpc-java": [
            ["cp", source / "pom.xml", target],
            ["mvn", "--batch-mode", "--quiet", "--file", target, f"-Dmaven.repo.local={CACHE}/maven", f"-DoutputDirectory={target}",
             "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"],
            ["javac", "--release", "25", "-Xlint:all,-classfile", "-Werror", "-cp", f"{target}/*", "-d", target, source / "Client.java"],
        ],
        "chromium": [["bash", "-ec", '. "$1"; enter_node_project "$2"; node_modules/.bin/eslint --max-warnings 0 .', "bash",
                      HERE.parents[2] / ".ci/browser.sh", source]],
    }
    return commands[client]


def install(clients: Iterable[str]) -> None:
    """Also installs grpc-go, which includes the pod."""
    for client in dict.fromkeys(["grpc-go", *clients]):
        if missing := [tool for tool in TOOLS[client] if not shutil.which(tool)]:
            raise Failure(f"{client} needs {' and '.join(missing)}; see docs/contributing.md and .ci/install")
        target = folder(client)
        target.mkdir(parents=True, exist_ok=True)
        with (target / "lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not (target / "installed").exists():
                print(f"Installing {client}", flush=True)
                for words in install_commands(client):
                    output(words, INSTALL_SECONDS)
                (target / "installed").touch()


def command(client: str) -> list[object]:
    target = folder(client)
    commands: dict[str, list[object]] = {
        "grpc-go": [target / "client"],
        "grpcio": [target / "bin/python", SOURCES[client] / "client.py"],
        # The optimizing compiler costs a short run more CPU time than it saves.
        "grpc-java": ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-cp", f"{target}:{target}/*", "Client"],
        "chromium": ["node", SOURCES[client] / "client.js"],
    }
    return commands[client]


def pod() -> Path:
    return folder("grpc-go") / "pod"
