"""Provides the programs under test, their release folder, and the programs of earlier releases."""

import shutil
import tempfile
from pathlib import Path

from long_suites import CACHE
from long_suites.commands import Commands
from testkit import Failure
from testkit.releases import COMMITS

NAMES = ("meshgate", "meshctl")
BUILD = ("cargo", "build", "--release", "--locked", "-p", "meshgate-node", "-p", "meshctl")


def copy_programs(source: Path, folder: Path) -> Path:
    folder.mkdir(exist_ok=True)
    for name in NAMES:
        shutil.copy(source / name, folder)
    return folder


def build_earlier_release(version: str, commands: Commands) -> Path:
    """Builds it from the git history, unless its programs are in the cache."""
    folder = CACHE / "releases" / version
    if not folder.exists():
        folder.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=folder.parent) as name:
            source = Path(name)
            commands.run(["git", "archive", f"--output={source}/source.tar", COMMITS[version]])
            commands.run(["tar", "-xf", "source.tar"], cwd=source)
            commands.run(["env", f"MESHGATE_COMMIT={COMMITS[version]}", *BUILD, "--target-dir", "target"], cwd=source)
            copy_programs(source / "target/release", source / "programs").rename(folder)
    return folder


class Programs:
    """Folders by the name of their placeholder. A folder that is not given is made on first use, and only tried once."""

    def __init__(self, given: dict[str, Path], scratch: Path) -> None:
        self.folders = dict(given)
        self.scratch = scratch
        self.failures: dict[str, Failure] = {}

    def folder(self, name: str, commands: Commands) -> Path:
        if name in self.failures:
            raise self.failures[name]
        if name not in self.folders:
            try:
                self.folders[name] = self.make(name, commands)
            except Failure as failure:
                self.failures[name] = failure
                raise
        return self.folders[name]

    def make(self, name: str, commands: Commands) -> Path:
        if name in COMMITS:
            return build_earlier_release(name, commands)
        return {"bin": self.make_programs, "release": self.make_release}[name](self.scratch / name, commands)

    def make_programs(self, folder: Path, commands: Commands) -> Path:
        release = self.folders.get("release")
        if release is None:
            commands.run(BUILD)
            return copy_programs(self.folders["target"] / "release", folder)
        folder.mkdir()
        for name in NAMES:
            archives = list(release.glob(f"{name}-*-linux-*.tar.gz"))
            if len(archives) != 1:
                raise Failure(f"{release} must have one archive of {name}, but has {len(archives)}")
            commands.run(["tar", "-C", folder, "-xzf", archives[0], name])
        return folder

    def make_release(self, folder: Path, commands: Commands) -> Path:
        commands.run([".ci/release", folder, "--registry", "meshgate.dev", "--bin", self.folder("bin", commands)])
        return folder
