"""The record of a release, and its comparison with the workspace. In the file, each path is followed by its indented promises."""

import re
from collections.abc import Iterator

from .promises import ALIAS, EXHAUSTIVE, IMPLEMENTS, Description, Promises
from .send import add_send_promises
from .workspace import Workspace


def describe(workspace: Workspace, record: Promises) -> Description:
    """The workspace's promises, with each item called as the record calls it."""
    described = {path for path, promises in record.items() if not all(it.startswith(ALIAS) for it in promises)}
    # A partial record, such as that of 0.1.0, also mentions types that it does not describe.
    mentioned = {path for promises in record.values() for it in promises for path in re.findall(r"\w+(?:::\w+)+", it)}
    api = Description(workspace, described | mentioned)
    add_send_promises(api)
    return api


def to_text(record: Promises) -> str:
    lines = ["# Written by `.ci/api --record`. See Compatibility in docs/contributing.md."]
    for path, promises in sorted(record.items()):
        lines += [path, *(f"  {it}" for it in sorted(promises) if not it.startswith(IMPLEMENTS))]
        if traits := sorted(it.removeprefix(IMPLEMENTS) for it in promises if it.startswith(IMPLEMENTS)):
            lines.append(f"  {IMPLEMENTS}{' '.join(traits)}")
    return "\n".join(lines) + "\n"


def from_text(text: str) -> Promises:
    record: Promises = {}
    promises: set[str] = set()
    for line in text.splitlines():
        if line.startswith(f"  {IMPLEMENTS}"):
            promises.update(IMPLEMENTS + trait for trait in line.split()[1:])
        elif line.startswith("  "):
            promises.add(line[2:])
        elif not line.startswith("#"):
            promises = record.setdefault(line, set())
    return record


def subject(promise: str) -> str:
    """What a promise is about, such as `fn new` or `.port`."""
    return EXHAUSTIVE if promise.startswith(EXHAUSTIVE) else re.split(r" ?[(<:{=]", promise.removeprefix("async "))[0]


def breaks(record: Promises, current: Promises) -> Iterator[str]:
    for path, promises in sorted(record.items()):
        if path not in current:
            yield f"{path} is gone"
        elif lost := promises - current[path]:
            subjects = set(map(subject, lost))
            now = sorted(it for it in current[path] - promises if subject(it) in subjects)
            yield "\n".join([f"{path} changed", *(f"  - {it}" for it in sorted(lost)), *(f"  + {it}" for it in now)])


def new_open_types(record: Promises, current: Promises) -> Iterator[str]:
    for path in sorted(current.keys() - record.keys()):
        if not path.startswith("_::") and any(it.startswith(EXHAUSTIVE) for it in current[path]):
            yield f"{path} is new and could never grow: make it #[non_exhaustive], or give it a private field"
