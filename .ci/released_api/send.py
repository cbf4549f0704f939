"""Asks the compiler which futures and `impl Trait` results are `Send`. That depends on a function's body, so rustdoc does not say."""

import json
import re
import subprocess
import tempfile
from pathlib import Path

from .promises import Description, Function
from .syntax import angled
from .workspace import Unsupported, Workspace, tagged

PRELUDE = "extern crate alloc; use std::{fmt::{Debug, Display}, hash::Hash, sync::Arc}; fn any<T>() -> T { loop {} } fn send(_: impl Send) {}"
# Rustdoc names a third-party item by the module that defines it. These are private, and their parents export the items.
PRIVATE_MODULES = """
    alloc::collections::btree::map alloc::collections::btree bytes::bytes std::io::error tokio::io::async_read tokio::io::async_write
    core::task::poll core::task::wake tonic::client::service tonic::request
""".split()
# Associated types of generic arguments that a future may hold.
ASSOCIATED = {"Future": "Output", "GrpcService": "Future", "Body": "Error"}
SHAREABLE = "Send + Sync + 'static"


def is_opaque(function: Function) -> bool:
    it = function.item.inner
    return it["header"]["is_async"] or '"impl_trait"' in json.dumps(it["sig"]["output"])


def caller(api: Description, function: Function, consumer: str) -> str:
    """One line of Rust that passes the function's result to `consumer`. Its generic arguments are `Send` and `Sync`."""
    it = function.item.inner
    show = api.inside(function.impl) if function.impl else api.printer(function.item)
    outer = function.impl.inner["generics"] if function.impl else {}
    generics = {key: outer.get(key, []) + own for key, own in it["generics"].items()}
    declared = [one for one in generics["params"] if not tagged(one["kind"])[1].get("is_synthetic")]
    lifetimes = [one["name"] for one in declared if "lifetime" in one["kind"]]
    types = [one for one in declared if "lifetime" not in one["kind"]]
    inputs = []
    arguments = []
    for at, (_, value) in enumerate(it["sig"]["inputs"]):
        text = show.type(value)
        if "impl " in text:
            inputs.append(f"a{at}: " + re.sub(r"^(&(?:mut )?)(.*)", r"\1(\2)", text).replace("impl ", f"impl {SHAREABLE} + "))
        arguments.append(f"a{at}" if "impl " in text else "any()")
    path = f"<{show.bindings['Self']}>::{function.item.name}" if function.impl else function.owner
    explicit = ", ".join(one["name"] for one in types if one in it["generics"]["params"])
    parameters = angled(lifetimes + [f"{one['name']}: {SHAREABLE}" for one in types])
    call = f"{consumer}({path}::<{explicit}>({', '.join(arguments)}))"
    where = show.where(generics)
    for parameter, trait in re.findall(r" (\w+): (?:\w+::)*(\w+)", where):
        if trait in ASSOCIATED:
            where += f", {parameter}::{ASSOCIATED[trait]}: Send"
    line = f"const _: () = {{ unsafe fn call{parameters}({', '.join(inputs)}){where} {{ {call} }} }};"
    for module in PRIVATE_MODULES:
        line = line.replace(f"{module}::", module.rpartition("::")[0] + "::")
    return line


def errors(workspace: Workspace, lines: list[str]) -> dict[int, str]:
    """Type-checks the lines, and returns the errors by their line's index."""
    source = "\n".join([*lines, PRELUDE])
    used = {Path(it["path"]) for crate in workspace.crates.values() for it in crate.doc["external_crates"].values()}
    named = set(re.findall(r"(?<![:\w])(\w+)::", source))
    command = ["rustc", "-", "--edition=2024", "--crate-type=lib", "--emit=metadata", "--error-format=json", "--cap-lints=allow"]
    command += [f"-Ldependency={folder}" for folder in workspace.library_folders]
    for file, artifact in workspace.artifacts.items():
        name = artifact["target"]["name"]
        if name in named and (file in used or name in workspace.crates):
            command.append(f"--extern={name}={file}")
    with tempfile.TemporaryDirectory() as folder:
        result = subprocess.run([*command, "--out-dir", folder], input=source, capture_output=True, text=True)
    messages = map(json.loads, result.stderr.splitlines())
    found = {span["line_start"] - 1: it["rendered"] for it in messages for span in it["spans"] if span["is_primary"]}
    if result.returncode and not found:
        raise Unsupported(f"functions, because rustc failed: {result.stderr}")
    return found


def add_send_promises(api: Description) -> None:
    functions = list(filter(is_opaque, api.functions))
    # If the calls compile without the bound, an error with it can mean only one thing.
    if failed := errors(api.workspace, [caller(api, function, "drop") for function in functions]):
        raise Unsupported("these calls; export their types, or extend PRIVATE_MODULES:\n" + "".join(failed.values()))
    not_send = errors(api.workspace, [caller(api, function, "send") for function in functions])
    for at, function in enumerate(functions):
        if at not in not_send:
            api.promises[function.owner].add(f"fn {function.item.name} returns Send" if function.impl else "fn returns Send")
