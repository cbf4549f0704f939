"""Runs meshctl against the test cluster."""

import json
import pathlib
import subprocess
import sys

from mesh import Lab
from pods import Json

# The longest that one meshctl command may take, in seconds.
TIMEOUT = 120


class Meshctl:
    """meshctl, with the cluster's own kubectl."""

    def __init__(self, lab: Lab, programs: pathlib.Path) -> None:
        self.program = programs.resolve() / "meshctl"
        self.environment = {**lab.environment, "PATH": f"{lab.bin}:{lab.environment['PATH']}"}
        self.environment.pop("MESHCTL_SERVER", None)
        self.admin = f"--kubeconfig={lab.environment['KUBECONFIG']}"

    def run(self, *words: str) -> subprocess.CompletedProcess[str]:
        command = [str(self.program), *words]
        return subprocess.run(command, env=self.environment, capture_output=True, text=True, timeout=TIMEOUT, check=False)

    def doctor(self) -> tuple[int, dict[str, Json]]:
        """The exit status, and the checks by their IDs."""
        done = self.run(self.admin, "doctor", "--output=json")
        if not done.stdout:
            sys.exit(f"meshctl doctor: {done.stderr}")
        return done.returncode, {check["id"]: check for check in json.loads(done.stdout)["checks"]}
