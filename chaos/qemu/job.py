"""What the host asks of the guest."""

import dataclasses
import json
from pathlib import Path

# The guest's own file system. Unlike its root, it can hold the layers of containers.
GUEST = Path("/guest")
# The virtio ports for the commands' output and for their exit status.
OUTPUT_PORT = "output"
STATUS_PORT = "status"


@dataclasses.dataclass(frozen=True)
class Job:
    # They run one after another, also after a failure.
    commands: list[list[str]]
    directory: str
    environment: dict[str, str]
    # The unpacked kernel package.
    kernel: str
    # Files in it that the guest must not have.
    missing_modules: list[str]
    # The host's folder with meshgate and meshctl. The guest copies them to $BIN.
    programs: str | None
    # In bytes, by role. A role without a limit is left out.
    memory_limits: dict[str, int]

    def write(self, folder: Path) -> None:
        (folder / "job.json").write_text(json.dumps(dataclasses.asdict(self)))

    @staticmethod
    def read(folder: Path) -> Job:
        return Job(**json.loads((folder / "job.json").read_text()))
