"""Tries one mutant: asks a peer with the original and a peer with the mutant, and checks `meshctl diff` in both directions."""

import contextlib
import enum
import http.client
import json
import subprocess
import tempfile
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlsplit

from diff_mutations import oracle, pods
from diff_mutations.client import ADDRESS, Client, Observation
from diff_mutations.configuration import Configuration
from diff_mutations.mutants import Mutant
from testkit import Failure, namespaces
from testkit.objects import Object
from testkit.peers import METRICS_PORT, MeshFolder, own_address
from testkit.polling import wait_until

# A busy machine can change a response, so a failure must repeat this often on new peers.
ATTEMPTS = 3
INVALID_POLICY = "MG0016"


class Effect(enum.Enum):
    REJECTED = "are reported as invalid"
    SHOWN = "change what a peer does"
    NONE = "change none of the responses"


@dataclass
class Result:
    effect: Effect
    misses: list[str] = field(default_factory=list)


class Lab:
    """A network namespace with pods. Each configuration gets a new peer, so that no cache or budget carries over."""

    def __init__(self, programs: Path, keys: Path, values: dict[str, str]) -> None:
        namespaces.enter_private_network()
        self.programs = programs
        self.keys = keys
        self.values = values
        self.calls = pods.start(keys)

    def meshctl(self, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
        return subprocess.run([self.programs / "meshctl", *arguments], capture_output=True, text=True, timeout=60)

    def observe(self, configuration: Configuration, objects: Object) -> list[Observation]:
        """One observation for each request, and a last one for the peer's own calls."""
        with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
            mesh = MeshFolder(Path(folder), self.programs / "meshgate")
            mesh.put("all.json", configuration.manifests(objects, self.values))
            self.calls.clear()
            with mesh.peer(1, threads=1, listen={"address": ADDRESS}) as peer:
                wait_until("become ready", is_ready, [peer], interval=0.1)
                client = Client(self.keys, self.values, self.calls)
                seen = [*map(client.observe, configuration.requests), client.background()]
                peer.check_running()
                return seen

    def diff(self, configuration: Configuration, before: Object, after: Object) -> Object:
        with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
            files = {Path(folder, "before.json"): before, Path(folder, "after.json"): after}
            for file, objects in files.items():
                file.write_text("\n".join(map(json.dumps, configuration.manifests(objects, self.values))))
            done = self.meshctl("diff", "-o", "json", *files)
        if done.returncode not in (0, 1):
            raise Failure(f"meshctl diff exits with {done.returncode}: {done.stderr}")
        return json.loads(done.stdout)

    def original(self, configuration: Configuration) -> list[Observation]:
        """Also checks that the configuration is valid, and that neither `diff` nor two peers find it different from itself."""
        report = self.diff(configuration, configuration.objects, configuration.objects)
        if report["changes"] or report["uncovered"]:
            raise Failure(f"{configuration.name} is not fully equal to itself: {report}")
        for _ in range(ATTEMPTS):
            first, second = (self.observe(configuration, configuration.objects) for _ in range(2))
            if not (unstable := misses(configuration, first, second, [])):
                return first
        raise Failure(f"two peers with {configuration.name} differ: {unstable[0]}")

    def attempt(self, mutant: Mutant, before: list[Observation]) -> Result:
        configuration = mutant.configuration
        objects = mutant.objects()
        report = self.diff(configuration, configuration.objects, objects)
        if any(item["kind"] == "unread" or INVALID_POLICY in item["message"] and report["changes"] for item in report["uncovered"]):
            return Result(Effect.REJECTED)
        after = self.observe(configuration, objects)
        if not misses(configuration, before, after, []):
            return Result(Effect.NONE)
        undone = self.diff(configuration, objects, configuration.objects)
        found = misses(configuration, before, after, report["changes"])
        found = found or [f"when undone, {miss}" for miss in misses(configuration, after, before, undone["changes"])]
        return Result(Effect.SHOWN, found)

    def check(self, mutant: Mutant, before: list[Observation]) -> Result:
        result = self.attempt(mutant, before)
        for _ in range(ATTEMPTS - 1):
            if result.misses:
                result = self.attempt(mutant, self.observe(mutant.configuration, mutant.configuration.objects))
        return result


def is_ready() -> bool:
    with contextlib.suppress(OSError), contextlib.closing(http.client.HTTPConnection(own_address(1), METRICS_PORT, timeout=10)) as peer:
        peer.request("GET", "/readyz")
        return peer.getresponse().status == 200
    return False


def misses(configuration: Configuration, before: list[Observation], after: list[Observation], changes: list[Object]) -> list[str]:
    return [f"{request or 'without a request'}: {text}" for request, old, new in zip([*configuration.requests, None], before, after, strict=True)
            for text in oracle.unreported(urlsplit(request.url).hostname if request else None, old, new, changes)]
