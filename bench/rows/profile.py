"""Records meshgate's processes with perf during their turns, and adds up the samples of a row."""

import contextlib
import os
import select
import signal
import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

from testkit.process import Process, output, pinned

TOP = 40


class Profile:
    """The samples of one row, by object file and symbol."""

    def __init__(self, folder: Path, core: int) -> None:
        self.folder, self.core = folder, core
        self.files: list[Path] = []

    @contextlib.contextmanager
    def record(self, processes: Sequence[Process]) -> Iterator[None]:
        """Samples the processes for the length of the context."""
        data = Path(tempfile.mkdtemp(prefix="perf-", dir=self.folder)) / "perf.data"
        with contextlib.ExitStack() as stack:
            (commands, command), (reply, replies) = os.pipe(), os.pipe()
            for descriptor in (commands, command, reply, replies):
                stack.callback(os.close, descriptor)
            perf = stack.enter_context(Process(
                [*pinned(self.core), "perf", "record", "-e", "cpu-clock", "-F", "2999", "--no-buildid", "--no-bpf-event", "-D", "-1",
                 "--control", f"fd:{commands},{replies}", "-o", data,
                 "-p", ",".join(str(process.pid) for process in processes)],
                data.with_suffix(".log"), inherit=(commands, replies)))
            # perf replies once it has attached and is sampling.
            os.write(command, b"enable\n")
            if not select.select([reply], [], [], 10)[0]:
                raise perf.failure("did not start")
            yield
            perf.signal(signal.SIGINT)
            perf.wait(30)
        self.files.append(data)

    def text(self) -> str:
        """The shares of the object files, and of the top symbols."""
        symbols: Counter[str] = Counter()
        objects: Counter[str] = Counter()
        for data in self.files:
            report = output(["perf", "report", "-i", data, "--stdio", "-q", "-F", "sample,dso,symbol", "-t", "\t"])
            for line in report.splitlines():
                fields = [field.strip() for field in line.split("\t")]
                if len(fields) == 3 and fields[0].isdigit():
                    objects[fields[1]] += int(fields[0])
                    symbols[fields[2]] += int(fields[0])
        total = objects.total()
        shares = ", ".join(f"{name} {count / total:.0%}" for name, count in objects.most_common(4))
        lines = [f"  {count / total:6.1%}  {name[:150]}" for name, count in symbols.most_common(TOP)]
        return "\n".join([f"  perf, {total:,} samples: {shares}", *lines])
