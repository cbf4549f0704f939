"""Lists what a program may rely on in each public item. A compatible change only adds to these promises."""

import re
from collections import defaultdict
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace

from .syntax import Mentions, Printer
from .workspace import DefinedInBody, Export, Item, Json, Unsupported, Workspace, tagged

# The promises of each path.
Promises = dict[str, set[str]]

ALIAS = "same as "
EXHAUSTIVE = "exhaustive "
IMPLEMENTS = "implements "
# Stable Rust cannot name the first three, and a `Drop` bound is of no use.
IGNORED_TRAITS = ("core::marker::Freeze", "core::marker::UnsafeUnpin", "core::clone::TrivialClone", "core::ops::drop::Drop")


@dataclass(frozen=True)
class Function:
    """A public function, or a method of `owner` in the block `impl`."""

    owner: str
    item: Item
    impl: Item | None


class Description:
    """The API of a workspace. An item with several paths is described under one, preferably of `recorded`."""

    def __init__(self, workspace: Workspace, recorded: Collection[str] = ()) -> None:
        self.workspace = workspace
        self.promises: Promises = defaultdict(set)
        self.functions: list[Function] = []
        self.names: dict[Item, str] = {}
        self.mentions = Mentions()

        def preference(export: Export) -> Json:
            is_foreign = isinstance(export.target, Item) and export.path.partition("::")[0] != export.target.crate.name
            return (export.path not in recorded, is_foreign, export.hidden, export.path.count("::"), export.path)

        exports = sorted(workspace.exports(), key=preference)
        for export in exports:
            self.add_export(export)
        self.add_reachable_items()
        # Two recorded items may have become one.
        for export in exports:
            if export.path in recorded and isinstance(export.target, Item) and export.target in self.names:
                self.promises[export.path] |= self.promises[self.names[export.target]]
        for crate in workspace.crates.values():
            self.promises[crate.name] |= {f"feature {feature}" for feature in crate.features}
        self.promises["third-party types"] = self.mentions.dependencies

    def name(self, item: Item) -> str:
        """A type without a public path can still reach a program through a signature. It is called `_::Name`."""
        return self.names.get(item) or f"_::{item.name}"

    def printer(self, item: Item, mentions: Mentions | None = None) -> Printer:
        return Printer(self.workspace, item.crate, self.name, mentions or self.mentions)

    def add_export(self, export: Export) -> None:
        target = export.target
        if isinstance(target, str):
            self.promises[export.path].add(ALIAS + target)
        elif target.kind == "module":
            self.promises[export.path].add("mod")
        elif self.names.setdefault(target, export.path) != export.path:
            self.promises[export.path].add(ALIAS + self.names[target])

    def add_reachable_items(self) -> None:
        impls = dict(self.impls())
        described: set[Item] = set()
        while pending := {*self.names, *self.mentions.items} - described:
            described |= pending
            for item in pending:
                self.add(item, self.item(item))
            for impl in [impl for impl, items in impls.items() if described.issuperset(items)]:
                owner = impls.pop(impl)[0]
                self.add(owner, self.trait_impl(impl, owner) if impl.inner["trait"] else self.inherent_impl(impl, owner))

    def add(self, owner: Item, promises: Iterator[str]) -> None:
        name = self.name(owner)
        own_name = re.compile(rf"\b{name}\b(?!::)")
        try:
            # In a trait, `Self` already means the implementing type.
            self.promises[name] |= {it if owner.kind == "trait" else own_name.sub("Self", it) for it in promises}
        except Unsupported as error:
            raise Unsupported(f"{error} in {name}") from error

    def impls(self) -> Iterator[tuple[Item, list[Item]]]:
        """Each `impl` block, with the workspace's types and traits in its header."""
        for crate in self.workspace.crates.values():
            for entry in crate.doc["index"].values():
                it = entry["inner"].get("impl")
                if not it or entry["crate_id"] != 0 or it["is_negative"]:
                    continue
                impl = Item(crate, entry["id"])
                header = self.printer(impl, Mentions())
                with suppress(DefinedInBody):
                    header.type(it["for"])
                    if not it["trait"] or header.path(it["trait"]) not in IGNORED_TRAITS:
                        yield impl, header.mentions.items

    def item(self, item: Item) -> Iterator[str]:
        show = self.printer(item)
        it = item.inner
        if layout := item.attribute("repr"):
            yield "repr " + ", ".join(f"{key} = {value}" for key, value in layout.items() if value)
        match item.kind:
            case "struct":
                yield f"struct{show.generics(it['generics'])}"
                yield from self.fields(item, "")
            case "enum":
                yield f"enum{show.generics(it['generics'])}"
                yield from self.variants(item)
            case "trait":
                yield from self.trait(item)
            case "function":
                self.functions.append(Function(self.name(item), item, None))
                yield show.function(it, "")
                if it["header"]["is_const"]:
                    yield "const fn"
            case "constant":
                yield f"const: {show.type(it['type'])}"
            case "static":
                yield f"static{' mut' * it['is_mutable']}: {show.type(it['type'])}"
            case "type_alias":
                yield f"type{show.generics(it['generics'])} = {show.type(it['type'])}"
            case "macro":
                yield " ".join(it.split())
            case _:
                raise Unsupported(f"the {item.kind}")

    def fields(self, item: Item, variant: str) -> Iterator[str]:
        shape, it = tagged(item.inner["kind"])
        fields = item.children(it["fields"] if isinstance(it, dict) else it or [])
        public = [field for field in fields if variant or field.is_pub]
        for field in public:
            yield f"{variant}.{field.name}: {self.printer(item).type(field.inner)}"
        if public == fields and not item.attribute("non_exhaustive"):
            names = ", ".join(sorted(field.name for field in fields))
            pattern = "" if it is None else f"({names})" if shape == "tuple" else f" {{ {names} }}"
            yield f"variant {variant}{pattern}" if variant else f"{EXHAUSTIVE}Self{pattern}"
        elif variant:
            yield f"variant {variant} {{ .. }}"

    def variants(self, item: Item) -> Iterator[str]:
        variants = item.children(item.inner["variants"])
        if not item.attribute("non_exhaustive"):
            yield EXHAUSTIVE + (" | ".join(sorted(variant.name for variant in variants)) or "!")
        can_be_cast = all(variant.inner["kind"] == "plain" for variant in variants)
        value = -1
        for variant in variants:
            explicit = variant.inner["discriminant"]
            value = int(explicit["value"]) if explicit else value + 1
            yield from self.fields(variant, variant.name)
            if can_be_cast and not item.attribute("non_exhaustive"):
                yield f"{variant.name} = {value}"

    def trait(self, item: Item) -> Iterator[str]:
        show = self.printer(item)
        it = item.inner
        supertraits = f": {show.bounds(it['bounds'])}" if it["bounds"] else ""
        yield f"{'unsafe ' * it['is_unsafe']}trait{show.parameters(it['generics'])}{supertraits}{show.where(it['generics'])}"
        if it["is_dyn_compatible"]:
            yield "dyn compatible"
        members = item.children(it["items"])
        default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}
        yield f"requires {{ {', '.join(sorted(one.name for one in members if not one.inner[default[one.kind]]))} }}"
        for member in members:
            yield from associated(show, member)

    def inside(self, impl: Item) -> Printer:
        show = self.printer(impl)
        return replace(show, bindings={"Self": show.type(impl.inner["for"])})

    def inherent_impl(self, impl: Item, owner: Item) -> Iterator[str]:
        show = self.inside(impl)
        generics = impl.inner["generics"]
        for member in impl.children(impl.inner["items"]):
            if not member.is_pub:
                continue
            header = f"impl{show.parameters(generics)} {show.bindings['Self']}{show.where(generics)}"
            for promise in associated(show, member):
                yield promise if header == f"impl {self.name(owner)}" else f"{promise} in {header}"
            if member.kind == "function":
                self.functions.append(Function(self.name(owner), member, impl))

    def trait_impl(self, impl: Item, owner: Item) -> Iterator[str]:
        show = self.inside(impl)
        generics = impl.inner["generics"]
        trait = show.path(impl.inner["trait"])
        # Deriving PartialEq adds this marker. A constant in a pattern needs both traits, so the marker's bound restricts nothing.
        where = show.where(generics, implied="PartialEq" if trait == "StructuralPartialEq" else None)
        header = f"impl{show.parameters(generics)} {trait} for {show.bindings['Self']}{where}"
        is_plain = header == f"impl {trait} for {self.name(owner)}" and " " not in trait
        yield IMPLEMENTS + trait if is_plain else header
        for member in impl.children(impl.inner["items"]):
            if member.kind == "assoc_type":
                yield from (f"{promise} in {header}" for promise in associated(show, member))


def associated(show: Printer, member: Item) -> Iterator[str]:
    it = member.inner
    match member.kind:
        case "function":
            yield show.function(it, member.name)
            if it["header"]["is_const"]:
                yield f"const fn {member.name}"
        case "assoc_const":
            yield f"const {member.name}: {show.type(it['type'])}"
        case "assoc_type":
            bounds = f": {show.bounds(it['bounds'])}" if it["bounds"] else ""
            value = f" = {show.type(it['type'])}" if it["type"] else ""
            yield f"type {member.name}{show.generics(it['generics'])}{bounds}{value}"
        case _:
            raise Unsupported(f"the {member.kind} {member.name}")
