"""The reference page of the chart's values. Defaults and descriptions come from values.yaml, and types from the schema."""

import itertools
import json
import os
import re
import sys
from collections.abc import Iterator
from typing import Any

import values_schema
import yaml
from sources import MANIFESTS, VALUES_REFERENCE
from values_schema import Schema

INTRODUCTION = """\
# Chart values

<!-- Generated from the chart's values.yaml by `.ci/chart --update`. Do not edit. -->

These are all values of the Helm chart. Write those that you change to a file, and pass it to `helm install` or `helm upgrade` with `-f`:

```yaml
image:
  repository: registry.example/meshgate
gateway:
  maxSurge: 10%
podMonitor:
  enabled: true
```

An unknown key or a wrong value is an error that names the key. A value that cannot have its effect, such as `trustedProxies` in
`reconciler.config`, gets a warning in Helm's notes and a `# Warning:` comment in the output of `helm template`. The values of a
section that is turned off are kept for when you turn it on, and get no warning.
"""

MISSING = """\
## Values that other charts have

| You look for | In this chart |
|---|---|
| `nameOverride`, `fullnameOverride`, a service account's `name` | Names are fixed, because meshgate and `meshctl` find the objects by them. A cluster has one release |
| `imagePullSecrets` | `image.pullSecrets` or `global.imagePullSecrets` |
| `service` | `parameters.service`. meshgate creates the Services of Gateways and Ingresses itself |
| `replicaCount`, `autoscaling` | Each node has one gateway. Choose the nodes with `gateway.nodeSelector` |
| `logLevel`, `extraArgs` | The [environment variables](configuration.md), such as `MESHGATE_LOG`, in `gateway.env` or `reconciler.env` |
| `securityContext` | The chart derives users and capabilities from the features that you turn on |
| Probes, `terminationGracePeriodSeconds` | They time the takeover by a new gateway, and follow from `gateway.trialSeconds`, `gateway.drainLeadSeconds` and `gateway.drainSeconds` |
"""

SCHEMA = values_schema.values()
TYPE_NAMES = {"object": "map", "array": "list"}


def comment(lines: list[str], key: yaml.Node) -> str:
    """The comment directly above a key, as Markdown."""
    above = itertools.takewhile(lambda line: line.lstrip().startswith("#"), reversed(lines[: key.start_mark.line]))
    text = " ".join(line.strip().removeprefix("# ") for line in reversed(list(above)))
    return re.sub(r"(docs/[-\w/]+\.md)(#[-\w]+)?", link, text)


def link(found: re.Match[str]) -> str:
    page = MANIFESTS.parent / found[1]
    title = re.findall(r"(?m)^# (.*)", page.read_text())[0]
    return f"[{title}]({os.path.relpath(page, VALUES_REFERENCE.parent)}{found[2] or ''})"


def code(value: Any) -> str:
    """A value as one line of YAML."""
    if isinstance(value, dict | list):
        return f"`{yaml.safe_dump(value, default_flow_style=True, sort_keys=False, width=sys.maxsize).strip()}`"
    return f"`{value if value and isinstance(value, str) else json.dumps(value)}`"


def type_name(schema: Schema, default: Any) -> str:
    if "enum" in schema:
        *others, last = (code(one) for one in schema["enum"] if one != "")
        return f"{', '.join(others)} or {last}"
    types = schema.get("type") or ("array" if isinstance(default, list) else "string")
    return " or ".join(TYPE_NAMES.get(one) or one for one in ([types] if isinstance(types, str) else types) if one != "null")


class Section:
    """A map of values.yaml whose keys have their own descriptions."""

    def __init__(self, lines: list[str], node: yaml.MappingNode, schema: Schema, prefix: str = "") -> None:
        self.lines, self.node, self.schema, self.prefix = lines, node, schema, prefix
        if missing := schema["properties"].keys() - {key.value for key, _ in node.value}:
            raise ValueError(f"values.yaml lacks {prefix}{min(missing)}, which the schema accepts: add it with a comment")

    def entries(self) -> Iterator[tuple[yaml.Node, Section | str]]:
        """Each key, with its section or its row of the table."""
        for key, node in self.node.value:
            schema, name = values_schema.resolved(self.schema["properties"][key.value], SCHEMA), self.prefix + key.value
            if isinstance(node, yaml.MappingNode) and any(comment(self.lines, child) for child, _ in node.value):
                yield key, Section(self.lines, node, schema, f"{name}.")
            elif description := comment(self.lines, key):
                default = yaml.safe_load(yaml.serialize(node))
                yield key, f"| `{name}` | {type_name(schema, default)} | {code(default)} | {description.replace('|', '&#124;')} |"
            else:
                raise ValueError(f"values.yaml has no comment above {name}: describe the value")

    def rows(self) -> list[str]:
        return [row for _, entry in self.entries() for row in (entry.rows() if isinstance(entry, Section) else [entry])]


def table(heading: str, introduction: str, rows: list[str]) -> str:
    lines = ["| Value | Type | Default | Description |", "|---|---|---|---|", *rows]
    return "\n\n".join(filter(None, [f"## {heading}", introduction, "\n".join(lines)])) + "\n"


def page(values: str) -> str:
    """The page for the text of values.yaml. Fails unless that describes every value that the schema accepts."""
    lines = values.splitlines()
    general, tables = [], []
    for key, entry in Section(lines, yaml.compose(values), SCHEMA).entries():
        if isinstance(entry, Section):
            tables.append(table(key.value, comment(lines, key), entry.rows()))
        else:
            general.append(entry)
    return "\n".join([INTRODUCTION, table("Top-level values", "", general), *tables, MISSING])
