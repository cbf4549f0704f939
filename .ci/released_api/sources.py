"""Reads which names the source of each library and program uses. Tests and comments do not count."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

COMMENT_OR_LITERAL = re.compile(r"""//[^\n]*|/\*.*?\*/|\bb?r(#*)".*?"\1|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])'""", re.DOTALL)
TEST_MODULE = re.compile(r"#\[cfg\(test\)\]\s*(?:#\[[^\]]*\]\s*)*(?:pub\S* )?mod \w+\s*[;{]")


@dataclass(frozen=True)
class Source:
    """The code of one crate."""

    files: set[Path]
    # The libraries of the workspace that it depends on, also indirectly.
    libraries: set[str]
    words: set[str]
    # The words that follow `.` or `::`.
    members: set[str]


def without_tests(code: str) -> str:
    while module := TEST_MODULE.search(code):
        end = module.end()
        depth = int(module[0].endswith("{"))
        while depth:
            depth += {"{": 1, "}": -1}.get(code[end], 0)
            end += 1
        code = code[: module.start()] + code[end:]
    return code


def modules(file: Path, folder: Path) -> Iterator[tuple[Path, str]]:
    """The code of a file, and of the modules in `folder` that it declares."""
    code = without_tests(COMMENT_OR_LITERAL.sub(" ", file.read_text()))
    yield file, code
    for name in re.findall(r"\bmod (\w+);", code):
        for child in filter(Path.exists, [folder / f"{name}.rs", folder / name / "mod.rs"]):
            yield from modules(child, folder / name)


def read_sources(metadata: Any) -> Iterator[Source]:
    """The libraries and programs in the output of `cargo metadata`."""
    packages = {package["name"]: package for package in metadata["packages"]}

    def libraries(package: Any) -> set[str]:
        own = {target["name"] for target in package["targets"] if "lib" in target["kind"]}
        used = [packages[it["name"]] for it in package["dependencies"] if it["name"] in packages and it["kind"] is None]
        return own.union(*map(libraries, used))

    for package in packages.values():
        for target in package["targets"]:
            if target["kind"] not in (["lib"], ["bin"]):
                continue
            root = Path(target["src_path"])
            files = dict(modules(root, root.parent))
            code = "\n".join(files.values())
            itself = {target["name"]} if target["kind"] == ["lib"] else set()
            yield Source(
                files={file.relative_to(metadata["workspace_root"]) for file in files},
                libraries=libraries(package) - itself,
                words=set(re.findall(r"\w+", code)),
                members=set(re.findall(r"(?:\.|::)(\w+)", code)),
            )
