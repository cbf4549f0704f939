"""The rules for public items that no release has yet: another crate needs them, and their settings can grow.

Uses are found by name, so an unneeded item passes if a dependent crate has its name for something else.
"""

from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from .promises import Description, Promises
from .record import subject
from .workspace import DefinedInBody, Item, Json, tagged

# Not counting `self`.
MAX_PARAMETERS = 5


class NewItems:
    def __init__(self, api: Description, record: Promises) -> None:
        self.workspace = api.workspace
        self.paths = dict(api.names)
        self.released = {item for item, path in api.names.items() if path in record}
        # The methods, constants and associated types of each type or trait.
        self.members: dict[Item, list[Item]] = defaultdict(list)
        for owner, member in members(api):
            self.members[owner].append(member)
            if member.kind != "assoc_type":
                self.paths[member] = f"{api.name(owner)}::{member.name}"
                subjects = {subject(it.removeprefix("unsafe ")) for it in record.get(api.name(owner), ())}
                if subjects & {f"fn {member.name}", f"const {member.name}"}:
                    self.released.add(member)

    def problems(self) -> Iterator[str]:
        handwritten = {file for source in self.workspace.sources for file in source.files}
        needed = self.needed()
        for item in sorted(self.paths.keys() - self.released, key=self.paths.__getitem__):
            if Path(item.json["span"]["filename"]) not in handwritten:
                continue
            if item not in needed:
                yield f"{self.paths[item]} is new, and no other crate's source needs it: make it pub(crate)"
            elif item.kind == "function" and (fault := loose_settings(item)):
                yield f"{self.paths[item]} is new and takes {fault}: pass its settings as one #[non_exhaustive] struct"

    def needed(self) -> set[Item]:
        """The items that are released or that another crate names, and all that their signatures and fields lead to."""
        found: set[Item] = set()
        pending = [*self.released, *self.named()]
        while pending:
            item = pending.pop()
            if item not in found:
                found.add(item)
                pending += self.mentioned(item, item.inner)
                pending += fields(item)
                pending += [it for it in self.members[item] if item.kind == "trait" or it.kind == "assoc_type" or self.is_called(it)]
        return found

    def named(self) -> Iterator[Item]:
        for export in self.workspace.exports():
            parts = export.path.split("::")
            users = (source for source in self.workspace.sources if parts[0] in source.libraries)
            if isinstance(export.target, Item) and any(source.words.issuperset(parts) for source in users):
                yield export.target

    def is_called(self, member: Item) -> bool:
        return any(member.crate.name in source.libraries and member.name in source.members for source in self.workspace.sources)

    def mentioned(self, item: Item, value: Json) -> Iterator[Item]:
        """The workspace's types and traits in a part of an item's JSON."""
        if isinstance(value, dict):
            if "path" in value and "id" in value:
                with suppress(DefinedInBody):
                    if isinstance(target := self.workspace.resolve(item.crate, value["id"]), Item):
                        yield target
            value = list(value.values())
        if isinstance(value, list):
            for part in value:
                yield from self.mentioned(item, part)


def members(api: Description) -> Iterator[tuple[Item, Item]]:
    """Each public type or trait with each of its public members. Of a trait's impl, only the associated types count."""
    for item in api.names:
        if item.kind == "trait":
            yield from ((item, member) for member in item.children(item.inner["items"]))
    for impl, header in api.impls():
        if header and header[0] in api.names:
            yield from ((header[0], it) for it in impl.children(impl.inner["items"]) if it.is_pub or it.kind == "assoc_type")


def fields(item: Item) -> list[Item]:
    """The variants of an enum, or the public fields of a struct or variant."""
    if item.kind == "enum":
        return item.children(item.inner["variants"])
    if item.kind not in ("struct", "variant"):
        return []
    shape = tagged(item.inner["kind"])[1]
    declared = item.children(shape["fields"] if isinstance(shape, dict) else shape or [])
    return [field for field in declared if field.is_pub or item.kind == "variant"]


def bare(value: Json) -> Json:
    """A type without the references and `Option` around it."""
    kind, it = tagged(value)
    if kind == "borrowed_ref":
        return bare(it["type"])
    if kind == "resolved_path" and it["path"] == "Option":
        return bare(it["args"]["angle_bracketed"]["args"][0]["type"])
    return value


def loose_settings(function: Item) -> str | None:
    """What suggests that a function takes its settings one by one."""
    types = [bare(value) for name, value in function.inner["sig"]["inputs"] if name != "self"]
    if len(types) > MAX_PARAMETERS:
        return f"more than {MAX_PARAMETERS} parameters"
    if any(tagged(value)[0] == "tuple" for value in types):
        return "a tuple"
    if types.count({"primitive": "bool"}) > 1:
        return "several booleans"
    return None
