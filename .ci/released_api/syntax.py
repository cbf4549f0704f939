"""Prints rustdoc's types and signatures in one form, whatever imports, aliases and parameter names the source uses."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace

from .workspace import Crate, Item, Json, Unsupported, Workspace, tagged

# Printed without their modules.
COMMON = set(
    """
    alloc::boxed::Box alloc::string::String alloc::sync::Arc alloc::vec::Vec core::clone::Clone core::cmp::Eq core::cmp::Ord
    core::cmp::PartialEq core::cmp::PartialOrd core::convert::AsRef core::convert::From core::convert::Into core::default::Default
    core::fmt::Debug core::fmt::Display core::future::future::Future core::hash::Hash core::iter::traits::collect::IntoIterator
    core::iter::traits::iterator::Iterator core::marker::Copy core::marker::Send core::marker::Sized core::marker::StructuralPartialEq
    core::marker::Sync core::marker::Unpin core::ops::function::Fn core::ops::function::FnMut core::ops::function::FnOnce
    core::option::Option core::panic::unwind_safe::RefUnwindSafe core::panic::unwind_safe::UnwindSafe core::result::Result
    """.split()
)


def angled(parts: Iterable[str]) -> str:
    text = ", ".join(parts)
    return f"<{text}>" if text else ""


@dataclass
class Mentions:
    """What the printed text refers to."""

    items: list[Item] = field(default_factory=list)
    dependencies: set[str] = field(default_factory=set)


@dataclass(frozen=True)
class Printer:
    workspace: Workspace
    crate: Crate
    name: Callable[[Item], str]
    mentions: Mentions
    # What `Self` and the parameters of an alias stand for.
    bindings: dict[str, str] = field(default_factory=dict)

    def type(self, value: Json) -> str:
        kind, it = tagged(value)
        match kind:
            case "resolved_path":
                return self.path(it)
            case "primitive":
                # `Infallible` is an alias of `!`, and the records have it under that name.
                return "core::convert::Infallible" if it == "never" else it
            case "generic":
                return self.bindings.get(it, str(it))
            case "tuple":
                return f"({', '.join(map(self.type, it))}{',' * (len(it) == 1)})"
            case "slice":
                return f"[{self.type(it)}]"
            case "array":
                return f"[{self.type(it['type'])}; {it['len']}]"
            case "borrowed_ref":
                lifetime = self.lifetime(it["lifetime"] or "'_")
                prefix = "" if lifetime == "'_" else f"{lifetime} "
                return f"&{prefix}{'mut ' * it['is_mutable']}{self.type(it['type'])}"
            case "raw_pointer":
                return f"*{'mut' if it['is_mutable'] else 'const'} {self.type(it['type'])}"
            case "impl_trait":
                return f"impl {self.bounds(it)}"
            case "dyn_trait":
                traits = sorted(self.binder(bound) + self.path(bound["trait"]) for bound in it["traits"])
                return f"dyn {' + '.join(traits + ([self.lifetime(it['lifetime'])] if it['lifetime'] else []))}"
            case "function_pointer":
                return f"{self.binder(it)}{self.qualifiers(it['header'])}fn{self.signature(it['sig'])}"
            # In the short form, rustdoc leaves out the trait's arguments.
            case "qualified_path" if not it["trait"]["path"]:
                return f"{self.type(it['self_type'])}::{it['name']}{self.arguments(it['args'])}"
            case "qualified_path":
                return f"<{self.type(it['self_type'])} as {self.path(it['trait'])}>::{it['name']}{self.arguments(it['args'])}"
        raise Unsupported(f"the type {value}")

    def lifetime(self, name: str) -> str:
        return self.bindings.get(name, name)

    def path(self, path: Json) -> str:
        target = self.workspace.resolve(self.crate, path["id"])
        if isinstance(target, str):
            if dependency := self.workspace.dependency(self.crate, path["id"]):
                self.mentions.dependencies.add(dependency)
            return (target.rpartition("::")[2] if target in COMMON else target) + self.arguments(path["args"])
        if target.kind == "type_alias":
            return self.expand(target, path["args"]["angle_bracketed"]["args"] if path["args"] else [])
        self.mentions.items.append(target)
        return self.name(target) + self.arguments(path["args"])

    def expand(self, alias: Item, arguments: list[Json]) -> str:
        inside = replace(self, crate=alias.crate, bindings={})
        for at, parameter in enumerate(alias.inner["generics"]["params"]):
            if at < len(arguments):
                inside.bindings[parameter["name"]] = self.argument(arguments[at])
            else:
                inside.bindings[parameter["name"]] = inside.type(parameter["kind"]["type"]["default"])
        return inside.type(alias.inner["type"])

    def argument(self, value: Json) -> str:
        kind, it = tagged(value)
        match kind:
            case "lifetime":
                return self.lifetime(it)
            case "type":
                return self.type(it)
            case "const" if it["expr"].isdigit() or it["expr"].isupper():
                return it["expr"]
        raise Unsupported(f"the generic argument {value}")

    def arguments(self, value: Json) -> str:
        if value is None:
            return ""
        kind, it = tagged(value)
        if kind == "parenthesized":
            return f"({', '.join(map(self.type, it['inputs']))}){self.output(it)}"
        return angled([*map(self.argument, it["args"]), *sorted(map(self.constraint, it["constraints"]))])

    def constraint(self, value: Json) -> str:
        kind, it = tagged(value["binding"])
        name = value["name"] + self.arguments(value["args"])
        return f"{name} = {self.argument(it)}" if kind == "equality" else f"{name}: {self.bounds(it)}"

    def bound(self, value: Json) -> str:
        kind, it = tagged(value)
        match kind:
            case "trait_bound":
                return self.binder(it) + {"none": "", "maybe": "?"}[it["modifier"]] + self.path(it["trait"])
            case "outlives":
                return self.lifetime(it)
            case "use":
                return f"use<{', '.join(tagged(captured)[1] for captured in it)}>"
        raise Unsupported(f"the bound {value}")

    def bounds(self, values: list[Json]) -> str:
        return " + ".join(sorted(map(self.bound, values)))

    def binder(self, value: Json) -> str:
        names = angled(parameter["name"] for parameter in value["generic_params"])
        return names and f"for{names} "

    def parameters(self, generics: Json) -> str:
        """The generic parameters without their bounds, which `where` prints."""
        parts = []
        for parameter in generics["params"]:
            kind, it = tagged(parameter["kind"])
            if kind == "const":
                parts.append(f"const {parameter['name']}: {self.type(it['type'])}" + (f" = {it['default']}" if it["default"] else ""))
            elif not it.get("is_synthetic"):
                parts.append(parameter["name"] + (f" = {self.type(it['default'])}" if it.get("default") else ""))
        return angled(parts)

    def where(self, generics: Json, implied: str | None = None) -> str:
        """The bounds, except those with the trait `implied`."""
        clauses = set()
        for parameter in generics["params"]:
            it = tagged(parameter["kind"])[1]
            if not it.get("is_synthetic"):
                bounds = [*it.get("outlives", []), *map(self.bound, it.get("bounds", []))]
                clauses |= {f"{parameter['name']}: {bound}" for bound in bounds}
        for kind, it in map(tagged, generics["where_predicates"]):
            if kind == "bound_predicate":
                clauses |= {f"{self.binder(it)}{self.type(it['type'])}: {self.bound(bound)}" for bound in it["bounds"]}
            elif kind == "lifetime_predicate":
                clauses |= {f"{it['lifetime']}: {bound}" for bound in it["outlives"]}
            else:
                raise Unsupported(f"the predicate {it}")
        clauses = {clause for clause in clauses if not clause.endswith(f": {implied}")}
        return f" where {', '.join(sorted(clauses))}" if clauses else ""

    def generics(self, generics: Json) -> str:
        return self.parameters(generics) + self.where(generics)

    def qualifiers(self, header: Json) -> str:
        if header["abi"] != "Rust":
            raise Unsupported(f"the ABI {header['abi']}")
        return "async " * header["is_async"] + "unsafe " * header["is_unsafe"]

    def output(self, signature: Json) -> str:
        return f" -> {self.type(signature['output'])}" if signature["output"] else ""

    def signature(self, signature: Json) -> str:
        inputs = ("self: " * (name == "self") + self.type(value) for name, value in signature["inputs"])
        return f"({', '.join(inputs)}){self.output(signature)}"

    def function(self, function: Json, name: str) -> str:
        head = f"{self.qualifiers(function['header'])}fn {name}".rstrip()
        generics = function["generics"]
        return head + self.parameters(generics) + self.signature(function["sig"]) + self.where(generics)
