"""What a suite consists of."""

import dataclasses
import re

PLACEHOLDER = re.compile(r"\{([\w.]+)\}")


@dataclasses.dataclass(frozen=True)
class Cluster:
    """A new test cluster, which is removed after the suite."""

    # The commands that start it. There are none if the suite's script starts it.
    setup: tuple[str, ...] = ()


@dataclasses.dataclass(frozen=True)
class Suite:
    """Commands that all must succeed. They run in the root of the repository, without a shell, and may have placeholders:

    {bin}      the folder with the meshgate and meshctl under test
    {release}  a release of the programs under test, as .ci/release writes it
    {0.3.0}    the folder with the programs of an earlier release, for each version in testkit/releases.py
    {target}   Cargo's target folder
    {out}      the folder with the suite's logs
    {slack}    the value of --slack
    """

    name: str
    summary: str
    # On two cores, without builds. It is an estimate unless `measured` is set.
    minutes: int
    commands: list[str]
    # Programs, or `root`.
    needs: tuple[str, ...] = ()
    cluster: Cluster | None = None
    measured: bool = False
    # How many checks cannot run in this suite by design. More skipped checks fail it.
    expected_skips: int = 0

    @property
    def setup(self) -> list[str]:
        helm = ["bash .ci/chart-tools.sh"] if "helm" in self.needs else []
        return [*helm, *(self.cluster.setup if self.cluster else ())]

    @property
    def placeholders(self) -> list[str]:
        return sorted({name for command in self.setup + self.commands for name in PLACEHOLDER.findall(command)})
