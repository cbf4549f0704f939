"""Changes every value that the schema accepts, one at a time, and demands that the chart's output changes."""

import functools
import json
import os
import re
import unittest
from concurrent.futures import ThreadPoolExecutor

import values_schema
import yaml
from rendering import helm, merged
from sources import CHART, alert_rules

SCHEMA = values_schema.values()
resolved = functools.partial(values_schema.resolved, root=SCHEMA)
FORMS = {form["expected"]: form["anyOf"] for form in values_schema.address_forms()}
DEFAULTS = yaml.safe_load((CHART / "values.yaml").read_text())
# In a path, the only item of a list.
ITEM = "[]"

# A string gets the first of these that has its form.
STRINGS = (
    "probe", "other", "/var/lib/meshgate/probe", "/other", "10.9.8.7", "10.9.8.6", "10.9.8.7:99", "9s",
    "http://probe.example", "http://other.example", "sha256:" + 64 * "a",
)
VOLUME = {"extraVolumes": [{"name": name, "emptyDir": {}} for name in ("probe", "other")]}
# What a value needs to have an effect. The keys are patterns for the start of its path.
SWITCHES = {
    r"ambient\.(?!enabled)": {"ambient": {"enabled": True}},
    r"ambient\.startupTaintKey": {"ambient": {"startupTaint": True}},
    r"ambient\.helper\.extraVolumeMounts": {"ambient": {"helper": VOLUME}},
    r"gateway\.extraVolumeMounts": {"gateway": VOLUME},
    r"reconciler\.extraVolumeMounts": {"reconciler": VOLUME},
    r"gateway\.config\.capture": {"mesh": {"enabled": True}},
    r"addresses\.(ranges|announced)": {"addresses": {"mode": "pool", "ranges": ["10.97.1.0/24"]}},
    "crds": {"crds": {"install": True}},
    **{rf"{key}\.(?!enabled)": {key: {"enabled": True}} for key in ("alerts", "dashboards", "podMonitor", "serviceMonitor")},
}
# Values for which the schema alone gives no valid example. The keys are patterns for the end of the path.
EXAMPLES = {
    r"addresses\.mode": "host",
    "targetPorts": "21000-22000",
    r"acceptedPolicies\.\[\]": "ciliumnetworkpolicies.cilium.io/probe",
    r"disabled\.\[\]": next(iter(alert_rules())),
    r"requests\.[-\w]+": "17m",
    r"limits\.[-\w]+": "3Gi",
    r"updateStrategy\.type": "OnDelete",
    r"reconciler\.updateStrategy\.rollingUpdate\.maxUnavailable": 0,
    "durationSeconds": 20,
    r"publish\.nodeAddresses": "ExternalIP",
    "extraObjects": [{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "probe"}}],
    r"global\.imageRegistry": "probe.example",
    r"global\.imagePullSecrets": ["probe"],
    r"topologySpreadConstraints\.\[\]": {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"},
}
# The values that the chart refuses by their key, although the schema accepts them.
REFUSED = re.compile(
    r".*updateStrategy\.type"
    r"|(gateway|ambient\.helper)\.updateStrategy\.rollingUpdate\.maxUnavailable"
    r"|reconciler\.config\.capture"
    r"|(gatewayClass|extraGatewayClasses\.\[\])\.parameters\.service\.(name|loadBalancerIP)"
)


def children(schema):
    if schema.get("type") == "array":
        return {ITEM: resolved(schema["items"])}
    cases = [case["then"] for case in schema.get("allOf", [])]
    return {key: resolved(child) for one in (*cases, schema) for key, child in one.get("properties", {}).items()}


def leaves(schema, path=()):
    if not children(schema):
        yield path
    for key, child in children(schema).items():
        yield from leaves(child, (*path, key))


def default(path):
    return functools.reduce(lambda value, key: value.get(key) if isinstance(value, dict) else None, path, DEFAULTS)


def example(schema, path, unlike=None):
    """A valid value that differs from the default, and from `unlike`."""
    for pattern, value in EXAMPLES.items():
        if re.search(rf"(^|\.){pattern}$", ".".join(path)):
            return value
    types = schema.get("type")
    kind = types[0] if isinstance(types, list) else types
    if "enum" in schema:
        candidates = reversed(schema["enum"])
    elif kind == "boolean":
        candidates = (True, False)
    elif kind in ("integer", "number"):
        minimum = schema.get("else", schema).get("minimum", 0)
        candidates = (min(minimum + step, schema.get("maximum", minimum + step)) for step in (3, 4))
    elif kind == "string":
        patterns = [one["pattern"] for one in FORMS.get(schema.get("description"), [schema]) if "pattern" in one] or [""]
        candidates = (one for one in STRINGS if any(re.search(it, one) for it in patterns))
    elif kind == "array":
        candidates = ([example(resolved(schema["items"]), (*path, ITEM), other)] for other in (None, unlike and unlike[0]))
    else:
        candidates = [required(schema, path) or {"probe": "probe"}]
    for one in candidates:
        if one not in (default(path), unlike):
            return one
    raise AssertionError(f"{'.'.join(path)} needs an entry in EXAMPLES")


def required(schema, path):
    """The keys that an object must have, and that have no default."""
    return {key: example(children(schema)[key], (*path, key)) for key in schema.get("required", []) if default((*path, key)) is None}


def pair(schema, path, rest):
    """Two values for `path` that differ only in the leaf at `rest` below it. None stands for a value that is left out."""
    if not rest:
        return None, example(schema, path)
    key, child = rest[0], children(schema)[rest[0]]
    before, after = pair(child, (*path, key), rest[1:])
    if key == ITEM:
        return (None if before is None else [before]), [after]
    others = required(schema, path)
    if key in others and before is None:
        after = example(child, (*path, key), others[key])
    return others | ({} if before is None else {key: before}), others | {key: after}


@functools.cache
def render(values):
    return helm(values=json.loads(values))


def fault(path):
    """Why the leaf at `path` fails the test, or None."""
    key = ".".join(path)
    # The CRDs are most of the output.
    base = functools.reduce(merged, (one for start, one in SWITCHES.items() if re.match(start, key)), {"crds": {"install": False}})
    before, after = (render(json.dumps(merged(base, one), sort_keys=True)) for one in pair(SCHEMA, (), path))
    if refused := REFUSED.match(key):
        named = refused[0].replace(f".{ITEM}", "[0]")
        return None if after.returncode and named in after.stderr else f"{key} is not refused by its name: {after.stderr}"
    if before.returncode or after.returncode:
        return f"{key} needs an entry in SWITCHES, EXAMPLES or REFUSED: {before.stderr or after.stderr}"
    return f"{key} is silently ignored" if before.stdout == after.stdout else None


class Effects(unittest.TestCase):
    def test_no_value_is_silently_ignored(self) -> None:
        paths = list(leaves(SCHEMA))
        self.assertGreater(len(paths), 400)
        with ThreadPoolExecutor(os.cpu_count()) as pool:
            faults = list(filter(None, pool.map(fault, paths)))
        if faults:
            self.fail("\n".join(faults))
