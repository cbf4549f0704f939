"""Runs rustdoc on a workspace, and resolves items and public paths across its crates."""

import json
import os
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .sources import Source, read_sources

Json = Any

# The version of rustdoc's JSON, and a toolchain that writes it.
FORMAT_VERSION = 61
TOOLCHAIN = "1.100"
# Libraries that only tests use, and that promise nothing.
UNRELEASED = ("meshgate_testkit",)
# Items that have moved within the standard library, with their paths in the records. Programs name them as before.
RECORDED_AS = {
    "alloc::io::read::Read": "std::io::Read",
    "core::io::error::Error": "std::io::error::Error",
    "core::io::error::Result": "std::io::error::Result",
    "core::io::write::Write": "std::io::Write",
}


class Unsupported(Exception):
    """Something that cannot be described, and would therefore go unchecked."""


class DefinedInBody(Unsupported):
    """A type that is defined inside a function or constant, as derive macros do. No program can name it."""


def tagged(value: Json) -> tuple[str, Json]:
    """The variant and content of a serialized Rust enum."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


@dataclass(eq=False)
class Crate:
    name: str
    features: list[str]
    doc: Json


@dataclass(frozen=True)
class Item:
    crate: Crate
    id: int

    @property
    def json(self) -> Json:
        return self.crate.doc["index"][str(self.id)]

    @property
    def name(self) -> str:
        return self.json["name"]

    @property
    def kind(self) -> str:
        return tagged(self.json["inner"])[0]

    @property
    def inner(self) -> Json:
        return tagged(self.json["inner"])[1]

    @property
    def is_pub(self) -> bool:
        return self.json["visibility"] == "public"

    def attribute(self, name: str) -> Json:
        """The attribute's content, True if it has none, or None if the item lacks the attribute."""
        return next((content or True for tag, content in map(tagged, self.json["attrs"]) if tag == name), None)

    def children(self, ids: list[int]) -> list[Item]:
        return [Item(self.crate, child) for child in ids]


@dataclass(frozen=True)
class Export:
    """A public path. It leads to an item of the workspace, or to the definition path of a third-party item."""

    path: str
    target: Item | str
    hidden: bool


class Workspace:
    def __init__(self, crates: list[Crate], artifacts: list[Json], sources: list[Source]) -> None:
        self.sources = sources
        self.crates = {crate.name: crate for crate in crates}
        # Cargo's messages about the type-checked libraries, by their metadata file.
        self.artifacts = {Path(file): it for it in artifacts for file in it["filenames"] if file.endswith(".rmeta")}
        # Cargo gives each library and procedural macro a folder of its own.
        self.library_folders = {Path(file).parent for it in artifacts for file in it["filenames"] if file.endswith((".rmeta", ".so"))}
        self.definitions = {
            (summary["kind"], *summary["path"]): Item(crate, int(key))
            for crate in crates
            for key, summary in crate.doc["paths"].items()
            if summary["crate_id"] == 0
        }

    def resolve(self, crate: Crate, key: int) -> Item | str:
        """What an ID of `crate` refers to: an item of the workspace, or the definition path of a third-party item."""
        if crate.doc["index"].get(str(key), {}).get("crate_id") == 0:
            return Item(crate, key)
        summary = crate.doc["paths"].get(str(key))
        if summary is None:
            raise DefinedInBody("a type without a path")
        if summary["path"][0] in self.crates:
            return self.definitions[(summary["kind"], *summary["path"])]
        path = "::".join(summary["path"])
        return RECORDED_AS.get(path, path)

    def dependency(self, crate: Crate, key: int) -> str | None:
        """The crate of a third-party item with its compatible versions, such as `h2 0.4`. None for the standard library."""
        external = crate.doc["external_crates"][str(crate.doc["paths"][str(key)]["crate_id"])]
        artifact = self.artifacts.get(Path(external["path"]))
        if artifact is None:
            return None
        parts = artifact["package_id"].replace("#", "@").rpartition("@")[2].split(".")
        significant = next((at for at, part in enumerate(parts) if part != "0"), 2)
        return f"{external['name']} {'.'.join(parts[: significant + 1])}"

    def exports(self) -> Iterator[Export]:
        for crate in self.crates.values():
            yield from self._with_descendants(Export(crate.name, Item(crate, crate.doc["root"]), False))

    def _with_descendants(self, parent: Export) -> Iterator[Export]:
        yield parent
        if isinstance(parent.target, Item) and parent.target.kind == "module":
            for member in self._members(parent.target):
                path = f"{parent.path}::{member.path}"
                yield from self._with_descendants(Export(path, member.target, parent.hidden or member.hidden))

    def _members(self, module: Item) -> list[Export]:
        named = []
        globbed = []
        # A name shadows a glob import even if it is private.
        declared = set()
        for item in module.children(module.inner["items"]):
            hidden = {"other": "#[doc(hidden)]"} in item.json["attrs"]
            is_use = item.kind == "use"
            if is_use and item.inner["is_glob"]:
                source = self.resolve(item.crate, item.inner["id"])
                if isinstance(source, str) or source.kind != "module":
                    raise Unsupported(f"pub use {item.inner['source']}::*")
                if item.is_pub:
                    globbed += [Export(it.path, it.target, hidden or it.hidden) for it in self._members(source)]
                continue
            name = item.inner["name"] if is_use else item.name
            target = self.resolve(item.crate, item.inner["id"]) if is_use else item
            declared.add((name, is_value(target)))
            if item.is_pub:
                named.append(Export(name, target, hidden))
        return named + [it for it in globbed if (it.path, is_value(it.target)) not in declared]


def is_value(target: Item | str) -> bool:
    """Whether it is in Rust's namespace of values, where it may share its path with a module or type."""
    return isinstance(target, Item) and target.kind in ("function", "constant", "static")


def load(file: Path) -> Json:
    """Leaves out the copies of blanket impls that rustdoc adds to each type, which are most of the file."""
    doc = json.loads(file.read_bytes())
    doc["index"] = {key: it for key, it in doc["index"].items() if not it["inner"].get("impl", {}).get("blanket_impl")}
    return doc


def document(root: Path) -> Workspace:
    """Documents the libraries of the workspace in `root`."""

    def cargo(*arguments: str) -> str:
        environment = os.environ | {"RUSTDOC": str(Path(__file__).with_name("rustdoc-json")), "RUSTDOCFLAGS": ""}
        return subprocess.check_output(["cargo", *arguments, "--no-deps", "--quiet"], cwd=root, env=environment, text=True)

    metadata = json.loads(cargo("metadata", "--format-version=1"))
    folder = Path(metadata["target_directory"], "doc")
    libraries = {
        target["name"]: list(package["features"])
        for package in metadata["packages"]
        for target in package["targets"]
        if "lib" in target["kind"] and target["name"] not in UNRELEASED
    }
    for name in libraries:
        # Cargo skips a crate whose HTML is up to date.
        (folder / name / "index.html").unlink(missing_ok=True)
        (folder / f"{name}.json").unlink(missing_ok=True)
    # With `--bins`, cargo also type-checks the libraries that only a program uses. With `--examples`, it selects the
    # features of `clippy --all-targets`, and reuses those dependencies.
    messages = cargo("doc", "--workspace", "--lib", "--bins", "--examples", "--message-format=json-render-diagnostics")
    crates = [Crate(name, features, load(folder / f"{name}.json")) for name, features in libraries.items()]
    if any(crate.doc["format_version"] != FORMAT_VERSION for crate in crates):
        raise Unsupported(f"the JSON of this rustdoc; set RUSTUP_TOOLCHAIN={TOOLCHAIN}")
    artifacts = [it for it in map(json.loads, messages.splitlines()) if it["reason"] == "compiler-artifact"]
    return Workspace(crates, artifacts, list(read_sources(metadata)))
