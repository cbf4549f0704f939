"""Writes a release for this machine's architecture into a folder, and publishes nothing. docs/guides/install.md lists its files.

Needs Rust, Python 3.15, npm, binutils, and Debian or a derivative, whose C library and CA certificates go into the image.
The programs are built with profile-guided optimization, which needs root and the tools that `bench/pgo --help` lists.
"""

import argparse
import dataclasses
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

import components
from commands import CARGO_PACKAGES, PROGRAMS, ROOT, Failure, run

PACKAGE = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]
VERSION = PACKAGE["version"]
NOTICES = "THIRD-PARTY-NOTICES.txt"
# Without a dot or a port, container runtimes would take the host for a user of Docker Hub.
REGISTRY = re.compile(r"(?=[^/]*[.:])[a-z0-9]+([.-]+[a-z0-9]+)*(:[0-9]+)?(/[a-z0-9]+(([._]|__|-+)[a-z0-9]+)*)*")
BUILD_SECONDS = 3 * 3600


def pin_commit() -> None:
    """Makes the programs report the checkout's commit, which must be clean."""
    if changes := run("git", "status", "--porcelain"):
        raise Failure(f"a release is built from a clean commit. Commit or remove these changes:\n{changes.rstrip()}")
    os.environ["MESHGATE_COMMIT"] = run("git", "rev-parse", "HEAD").strip()


def build_with_pgo(folder: Path, trains_capture: bool) -> Path:
    """Builds the programs into the folder, and returns it."""
    command = [str(ROOT / "bench/pgo"), str(folder), *(["--capture-training"] if trains_capture else [])]
    if subprocess.run([*command, "--check"], check=False).returncode:
        raise Failure("cannot build with profile-guided optimization. Correct the above, or pass --no-pgo or --no-capture-training")
    pin_commit()
    subprocess.run(command, check=True, timeout=2 * BUILD_SECONDS)
    return folder


def build_without_pgo() -> Path:
    """Returns the folder of the programs."""
    pin_commit()
    messages = run("cargo", "build", "--release", "--locked", "--message-format=json-render-diagnostics", *CARGO_PACKAGES, seconds=BUILD_SECONDS)
    return next(Path(file).parent for line in messages.splitlines() if (file := json.loads(line).get("executable")))


def commit_of(programs: Path) -> str:
    """Checks that both programs are of this version and of one commit."""
    commits = set()
    for name in PROGRAMS:
        printed = run(programs / name, "--version").strip()
        found = re.match(rf"\S+ {re.escape(VERSION)} \(commit (\w+),", printed)
        if not found:
            raise Failure(f"{programs / name} must be version {VERSION}, as in Cargo.toml, but it reports: {printed}")
        if "not optimized" in printed:
            print(f"warning: {name} is not optimized, so use this release only for tests", file=sys.stderr)
        commits.add(found[1])
    if len(commits) > 1:
        raise Failure(f"the programs are of different commits: {', '.join(sorted(commits))}")
    return commits.pop()


def archive(file: Path, folder: Path, *names: str) -> None:
    run("tar", "--create", "--gzip", "--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mode=u+w,go=rX", "--file", file, "-C", folder, *names)


@dataclasses.dataclass(frozen=True)
class Release:
    folder: Path
    scratch: Path
    programs: Path
    commit: str
    registry: str
    architecture: str

    @property
    def repository(self) -> str:
        return f"{self.registry}/meshgate"

    def write(self) -> None:
        self.folder.mkdir()
        packages = components.system_packages(self.programs)
        everything = [*components.crates(), components.standard_library(), components.gateway_api(), *packages]
        (self.folder / NOTICES).write_text(components.notices(everything), encoding="utf-8")
        (self.folder / "sbom.cdx.json").write_text(components.sbom(f"{VERSION}+{self.commit}", everything))
        shutil.copy(ROOT / "LICENSE", self.folder)
        self.write_programs()
        self.write_image_and_chart(packages)
        self.write_rendered_manifests()
        self.write_manual()
        sums = [f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n" for file in sorted(self.folder.iterdir())]
        (self.folder / "SHA256SUMS").write_text("".join(sums))

    def write_rendered_manifests(self) -> None:
        run("tar", "--extract", "--file", self.folder / "manifests.tar.gz", "-C", self.scratch)
        install = run(*os.environ["KUSTOMIZE"].split(), self.scratch / "manifests")
        if f"image: {self.repository}:{VERSION}\n" not in install:
            raise Failure(f"the manifests must name the image meshgate.dev/meshgate:{VERSION}. Run `.ci/chart --update`")
        crds = [document for document in install.split("\n---\n") if "\nkind: CustomResourceDefinition\n" in document]
        (self.folder / "install.yaml").write_text(install)
        (self.folder / "crds.yaml").write_text("\n---\n".join(crds) + "\n")

    def write_programs(self) -> None:
        for name in ("LICENSE", NOTICES):
            shutil.copy(self.folder / name, self.scratch)
        for name in PROGRAMS:
            run("strip", "--strip-debug", "-o", self.scratch / name, self.programs / name)
            archive(self.folder / f"{name}-{VERSION}-linux-{self.architecture}.tar.gz", self.scratch, name, "LICENSE", NOTICES)

    def write_manual(self) -> None:
        run(ROOT / ".ci/site", self.scratch / "manual")
        archive(self.folder / "manual.tar.gz", self.scratch, "manual")

    def write_image_and_chart(self, packages: list[components.Component]) -> None:
        """Also writes the archive of the manifests, the namespace and the Gateway API CRDs."""
        files = [f"{self.folder / name}=/usr/share/doc/meshgate/{name}" for name in ("LICENSE", NOTICES)]
        # Vulnerability scanners find the packages by these files, as in a distroless image.
        files.append("/etc/os-release=/etc/os-release")
        for package in packages:
            status = self.scratch / f"{package.name}.status"
            qualified = package.name if "arch=all" in package.purl else f"{package.name}:{self.architecture}"
            status.write_text(run("dpkg-query", "--status", qualified))
            files.append(f"{status}=/var/lib/dpkg/status.d/{package.name}")
        labels = {"title": "meshgate", "version": VERSION, "revision": self.commit, "licenses": PACKAGE["license"]}
        options = [word for file in files for word in ("--file", file)]
        options += [word for key, value in labels.items() for word in ("--label", f"org.opencontainers.image.{key}={value}")]
        options += ["--library-folder", components.SYSTEM_LIBRARIES]
        # They are stripped already, and stay identical to those in the archives.
        run(ROOT / "node/pack/run", "--keep-debug", "--bin", self.scratch, "--registry", self.registry, "--out", self.folder, *options)
        # A release has it in an archive, with its licenses.
        (self.folder / "meshctl").unlink()


def main() -> None:
    parser = argparse.ArgumentParser(prog=".ci/release", description=__doc__)
    parser.add_argument("folder", type=Path, metavar="FOLDER", help="must be new or empty")
    parser.add_argument("--registry", required=True, help=f"the image is named REGISTRY/meshgate:{VERSION}")
    parser.add_argument("--bin", type=Path, metavar="DIR",
                        help="holds meshgate and meshctl, built from this checkout (default: build them, from a clean commit)")
    parser.add_argument("--no-pgo", action="store_true", help="build without profile-guided optimization, in half the time")
    parser.add_argument("--no-capture-training", action="store_true", help="train without the ambient mesh's traffic, which needs root")
    options = parser.parse_args()
    folder = options.folder.resolve()
    if not REGISTRY.fullmatch(options.registry):
        parser.error("--registry must be a host and an optional path in lower case, such as registry.example/team or localhost:5000")
    if folder.exists() and (not folder.is_dir() or any(folder.iterdir())):
        parser.error(f"{folder} must be a new or empty folder")
    if missing := [tool for tool in ("cargo", "npm", "dpkg-query", "strip") if not shutil.which(tool)]:
        raise Failure(f"programs are missing: {', '.join(missing)}. See --help")
    with tempfile.TemporaryDirectory(prefix="meshgate-") as scratch:
        if options.bin:
            programs = options.bin.resolve()
        elif options.no_pgo:
            programs = build_without_pgo()
        else:
            programs = build_with_pgo(Path(scratch, "programs"), trains_capture=not options.no_capture_training)
        architecture = run("dpkg", "--print-architecture").strip()
        release = Release(Path(scratch, "release"), Path(scratch), programs, commit_of(programs), options.registry, architecture)
        release.write()
        shutil.copytree(release.folder, folder, dirs_exist_ok=True)
    print(f"{folder} holds {release.repository}:{VERSION} for {architecture}, of commit {release.commit}")


if __name__ == "__main__":
    try:
        main()
    except (Failure, OSError, subprocess.SubprocessError) as error:
        sys.exit(f"error: {error}")
