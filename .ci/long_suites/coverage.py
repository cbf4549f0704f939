"""Finds the executable scripts that neither .ci/run nor a suite runs."""

import os
import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

# Folders without checks: build results, fixtures, and the parts of the test cluster and of .ci/api.
IGNORED_FOLDERS = {".git", "target", "node_modules", "testdata", "tests", "lab", "released_api"}
# Each script that no shell script calls by its path from the root of the repository, with the script that calls it.
INDIRECT_CALLS = {
    ".ci/release": ".ci/release-check",
    "conformance/cilium": "conformance/pod-networks",
    "conformance/image": "conformance/install",
    "conformance/uninstall": "conformance/install",
    "manifests/examples/demo/bin/kubectl": ".ci/guides",
    "node/fuzz/instrument": "node/fuzz/run",
}
# Scripts that no suite can run, because their input is not in the repository.
NEED_OUTSIDE_INPUT = {"bench/platforms"}
COMMENT_OR_MESSAGE = re.compile(r'(?:^|\s)#.*|\b(?:echo|die|fail|step) "[^"\n]*"', re.MULTILINE)
WORD = re.compile(r"[\w./-]+")


def scripts(root: Path) -> Iterator[str]:
    for folder, folders, files in os.walk(root):
        folders[:] = set(folders) - IGNORED_FOLDERS
        for path in (Path(folder, name) for name in files):
            if os.access(path, os.X_OK) and path.read_bytes().startswith(b"#!"):
                yield str(path.relative_to(root))


def callees(root: Path, script: str, indirect: Mapping[str, str]) -> set[str]:
    """The words of a script that may name another script that it runs."""
    text = (root / script).read_text()
    code = COMMENT_OR_MESSAGE.sub("", text)
    is_shell = text.partition("\n")[0].endswith("sh")
    declared = {callee for callee, caller in indirect.items() if caller == script and f'{Path(callee).name}"' in code}
    return declared | set(WORD.findall(code) if is_shell else ())


def unreached(root: Path, commands: Iterable[str], indirect: Mapping[str, str] = INDIRECT_CALLS) -> list[str]:
    """The scripts that the commands run neither directly nor through other scripts."""
    remaining = set(scripts(root))
    words = {word for command in commands for word in WORD.findall(command)}
    while reached := remaining & words:
        remaining -= reached
        words = {word for script in reached for word in callees(root, script, indirect)}
    return sorted(remaining)


def problems(root: Path, commands: list[str]) -> list[str]:
    """`commands` are the commands of all suites."""
    programs = {command.split()[0] for command in commands}
    absent = sorted(program for program in programs if "/" in program and WORD.fullmatch(program) and not os.access(root / program, os.X_OK))
    return [
        *(f"a suite runs {program}, which is not an executable file" for program in absent),
        *(f"nothing runs {script}: add it to .ci/run or .ci/long_suites/catalog.py, or name its caller in .ci/long_suites/coverage.py"
          for script in unreached(root, [".ci/run", *commands]) if script not in NEED_OUTSIDE_INPUT),
    ]
