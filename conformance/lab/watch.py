"""Records every value that a field of a Kubernetes object takes, however briefly."""

import contextlib
import itertools
import subprocess
import sys
from collections.abc import Iterator

from app import App


@contextlib.contextmanager
def history(app: App, name: str, field: str) -> Iterator[list[str]]:
    """Watches `KIND/NAME` at a JSONPath. When the block ends, the list gets the first value and each change."""
    values: list[str] = []
    command = [str(app.lab.bin / "kubectl"), "-n", app.namespace, "get", name, "--watch", "-o", f'jsonpath={{{field}}}{{"\\n"}}']
    with subprocess.Popen(command, env=app.lab.environment, stdout=subprocess.PIPE, text=True) as kubectl:
        assert kubectl.stdout
        try:
            first = kubectl.stdout.readline()
            yield values
            if kubectl.poll() is not None:
                sys.exit(f"the watch of {name} ended early")
        finally:
            kubectl.terminate()
        values.extend(value for value, _ in itertools.groupby(line.strip() for line in [first, *kubectl.stdout]))
