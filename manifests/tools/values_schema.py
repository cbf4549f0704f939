"""The schema of the chart's values.

It takes GatewayParameters from their CRD, and the configuration keys from the tables of the reference, which are
generated from the program. A new field therefore needs no change here, unless it accepts less than its type says.

Only keys that release 0.2.0 had may be required: `helm upgrade --reuse-values` takes its defaults from the previous chart.
"""

import re
from collections.abc import Iterator
from typing import Any

import yaml
from sources import MANIFESTS, REFERENCE, alert_rules

Schema = dict[str, Any]

BOOLEAN: Schema = {"type": "boolean"}
STRING: Schema = {"type": "string"}
WORD: Schema = {"type": "string", "pattern": r"^\S+$"}
STRINGS: Schema = {"type": "object", "additionalProperties": STRING}
NAME: Schema = {"type": "string", "maxLength": 253, "pattern": r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"}
FOLDER: Schema = {"type": "string", "pattern": r"^(/[-.\w]+)+$"}
SECONDS: Schema = {"type": "integer", "minimum": 0, "maximum": 604800}
OBJECT: Schema = {"type": "object"}
OPTIONAL_NAME: Schema = {"type": "string", "maxLength": 253, "pattern": r"^([a-z0-9]([-a-z0-9.]*[a-z0-9])?)?$"}
OPTIONAL_NAMESPACE: Schema = {"type": "string", "maxLength": 63, "pattern": "^([a-z0-9]([-a-z0-9]*[a-z0-9])?)?$"}
ANNOTATIONS: Schema = {
    **STRINGS,
    "propertyNames": {"pattern": r"^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-.\w]{0,61}[A-Za-z0-9])?$"},
}
LABELS: Schema = {
    **ANNOTATIONS,
    "additionalProperties": {"type": "string", "pattern": r"^([A-Za-z0-9]([-.\w]{0,61}[A-Za-z0-9])?)?$"},
}
# A number or a percentage of pods. templates/checks/rollout.yaml has the bounds.
PODS: Schema = {"type": ["integer", "string"], "pattern": "^(100|[1-9]?[0-9])%$"}
OPTIONAL_PODS: Schema = PODS | {"type": ["integer", "string", "null"], "minimum": 0}
HISTORY_LIMIT: Schema = {"type": ["integer", "null"], "minimum": 0, "maximum": 2**31 - 1}
_OCTET = r"(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])"
_IPV4 = rf"{_OCTET}(\.{_OCTET}){{3}}"
_GROUP = "[0-9a-fA-F]{1,4}"


def _groups(limit: int) -> str:
    """Matches up to so many groups of an IPv6 address."""
    return f"({_GROUP}(:{_GROUP}){{0,{limit - 1}}})?" if limit else ""


# Eight groups, or at most seven around `::`. An IPv4 address can stand for the last two.
_IPV6 = "({})".format("|".join([
    f"({_GROUP}:){{7}}{_GROUP}",
    *(f"{_groups(before)}::{_groups(7 - before)}" for before in range(8)),
    f"(({_GROUP}:){{6}}|{_groups(4)}::({_GROUP}:)?){_IPV4}",
]))
_LABEL = "[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?"
_PORT = "([1-9][0-9]{0,3}|[1-5][0-9]{4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-5])"
_UNSPECIFIED_OR_MULTICAST = r"0\.0\.0\.0$|[0:]+$|2(2[4-9]|3[0-9])\.|[fF]{2}[0-9a-fA-F]{2}:"
_ADDRESS = f"{_IPV4}|{_IPV6}"
_RANGE = f"({_IPV4}(/(3[0-2]|[12]?[0-9]))?|{_IPV6}(/(12[0-8]|1[01][0-9]|[1-9]?[0-9]))?)"
_PORTS = r"[1-9][0-9]{0,4}(-[1-9][0-9]{0,4})?(/(tcp|udp|TCP|UDP))?"

# Helm's error for a `pattern` quotes it, and those of addresses fill a screen. So the schema only describes these forms,
# and templates/checks/syntax.yaml checks them. Each description has the patterns of which one must match.
_FORMS: dict[str, list[dict[str, str]]] = {}


def _matching(whole: str, unless_start: str = "") -> dict[str, str]:
    return {"pattern": f"^({whole})$"} | ({"unless": f"^({unless_start})"} if unless_start else {})


def _form(description: str, *alternatives: dict[str, str]) -> Schema:
    _FORMS[description] = list(alternatives)
    return {"type": "string", "description": description}


ADDRESS = _form("an IP address, such as 192.0.2.1", _matching(_ADDRESS))
UNICAST_ADDRESS = _form("a unicast IP address, such as 192.0.2.1", _matching(_ADDRESS, _UNSPECIFIED_OR_MULTICAST))
CAPTURE_ADDRESS = _form(
    "a unicast IP address that is not loopback, such as 169.254.77.1",
    _matching(_ADDRESS, rf"{_UNSPECIFIED_OR_MULTICAST}|127\.|[0:]+:0*1$"),
)
ADDRESS_OR_HOST = _form(
    "an IP address or a host name in lower case", _matching(_ADDRESS), _matching(rf"{_LABEL}(\.{_LABEL})*", "[^a-z]*$")
)
ADDRESS_AND_PORT = _form(
    "an IP address and a port, such as 192.0.2.1:443 or [fd00::1]:443", _matching(rf"({_IPV4}|\[{_IPV6}\]):{_PORT}")
)
RANGE = _form("an IP address or a CIDR range, such as 10.0.0.0/8", _matching(_RANGE))
EXCLUSION = _form(
    "a CIDR range, ports or both, such as 10.20.0.0/16, 8000-8100/tcp or [fd00::/64]:53",
    _matching(rf"{_RANGE}|({_RANGE}:|\[{_RANGE}\]:)?{_PORTS}"),
) | {"type": ["string", "integer"], "minimum": 1, "maximum": 65535}


def fields(properties: Schema, *required: str) -> Schema:
    """An object that has no keys but these."""
    schema: Schema = {"type": "object", "additionalProperties": False, "properties": properties}
    return {**schema, "required": list(required)} if required else schema


def every(**properties: Schema) -> Schema:
    """An object that has exactly these keys."""
    return fields(properties, *properties)


def array(items: Schema, **limits: Any) -> Schema:
    return {"type": "array", "items": items, **limits}


def integer(minimum: int, maximum: int) -> Schema:
    return {"type": "integer", "minimum": minimum, "maximum": maximum}


def one_of(*values: str | bool) -> Schema:
    return {"enum": list(values)}


def shared(name: str) -> Schema:
    return {"$ref": f"#/definitions/{name}"}


def resolved(schema: Schema, root: Schema) -> Schema:
    """The definition that `schema` refers to, or else `schema` itself."""
    return root["definitions"][schema["$ref"].rpartition("/")[2]] if "$ref" in schema else schema


# The types that the reference names.
TYPES: dict[str, Schema] = {
    "boolean": BOOLEAN,
    "integer": integer(0, 2**32 - 1),
    "number": {"type": "number"},
    "string": STRING,
    "path": STRING,
    "IP address": shared("address"),
    "IP address and port": ADDRESS_AND_PORT,
    "list of strings": array(STRING),
    "list of IP addresses": array(shared("address")),
}

# Keys of the configuration and of GatewayParameters that accept less than their type says.
NARROWER: dict[str, Schema] = {
    "trustedProxies": array(shared("range")),
    "proxyProtocolFrom": array(shared("range")),
    "proxyProtocol.from": array(shared("range")),
    "service.loadBalancerSourceRanges": array(shared("range")),
    "service.loadBalancerIP": shared("address"),
    "extraAddresses": array(UNICAST_ADDRESS),
    "lowPortOffset": integer(0, 65535),
    "maxHeaderBytes": integer(1024, 131072),
    "memoryLimitBytes": {"type": "integer", "if": {"const": 0}, "else": {"minimum": 16 << 20}},
    # Also `off`, `stdout` and `stderr`. A path is neither expanded nor a URL.
    "accessLog": {"type": "string", "pattern": r"^\s*([oO][fF]{2}|[sS][tT][dD]([oO][uU][tT]|[eE][rR]{2}))\s*$|/",
                  "not": {"pattern": r"^[~$]|\$[{(]|/\$|://|^syslog:"}},
    "capture.port": integer(1, 65535),
    "capture.addresses": array(CAPTURE_ADDRESS, minItems=1),
    "kubernetes.publish.addresses": array(ADDRESS_OR_HOST | {"maxLength": 253}),
    "traces.endpoint": {"type": "string", "pattern": r"^https?://[^\s/?#]\S*$"},
    "traces.share": {"type": "number", "minimum": 0, "maximum": 1},
    "kubernetes.lease.durationSeconds": {"type": "integer", "minimum": 2, "maximum": 300},
    "kubernetes.lease.retryMilliseconds": {"type": "integer", "minimum": 100},
    "kubernetes.publish.nodeAddresses": one_of("InternalIP", "ExternalIP", "None"),
    "mode: pool.ranges": array(shared("range"), minItems=1),
    "mode: service.serviceType": one_of("LoadBalancer", "ClusterIP", "NodePort"),
    "mode: service.targetPorts": {"type": "string", "pattern": "^[0-9]{1,5}-[0-9]{1,5}$"},
}

# Keys that the chart sets, that its objects depend on, or that only directory mode has.
RESERVED = {
    "node", "roles", "number", "address", "moreAddresses", "source", "listen", "run", "state", "seeds", "ports",
    "drainLeadSeconds", "drainSeconds", "kubernetes.namespace", "kubernetes.kubeconfig", "kubernetes.trust", "kubernetes.token",
    "kubernetes.gatewayAddresses", "kubernetes.ambient", "kubernetes.watchNamespaces", "kubernetes.startupTaintKey", "ambient",
    "kubernetes.scaleToZero",
}


def configuration(heading: str) -> Schema:
    """The schema of the table below a heading of the reference."""
    text = re.split(rf"(?m)^#+ `?{re.escape(heading)}`?$", REFERENCE.read_text())[1].split("\n#")[0]
    properties, required = {}, []
    for key, kind, default in re.findall(r"(?m)^\| `(\w+)` \| (.*?) \| (.*?) \|", text):
        path = key if heading == "Top-level keys" else f"{heading}.{key}"
        if path in RESERVED:
            continue
        properties[key] = configuration(path) if kind == "section" else NARROWER.get(path) or TYPES[kind]
        if default == "required":
            required.append(key)
    return fields(properties, *required)


def addresses() -> Schema:
    """The mode decides which other keys there are."""
    modes = ("service", "host", "pool")
    cases = []
    for mode in modes:
        keys = configuration(f"mode: {mode}")
        keys["properties"]["mode"] = STRING
        cases.append({"if": {"properties": {"mode": {"const": mode}}}, "then": keys})
    return {"type": "object", "required": ["mode"], "properties": {"mode": one_of(*modes)}, "allOf": cases}


def strict(schema: Schema, path: str = "") -> Schema:
    """A CRD's schema as JSON Schema. It rejects the unknown keys that the API server would drop."""
    result = {key: value for key, value in schema.items() if key not in ("description", "format") and not key.startswith("x-")}
    if "properties" in schema:
        below = {key: strict(value, f"{path}.{key}".lstrip(".")) for key, value in schema["properties"].items()}
        result |= fields(below)
    # `accessLog` is a switch here, and not the configuration's destination.
    return result if path == "accessLog" else result | NARROWER.get(path, {})


def pod() -> Schema:
    """The values that gateways and reconcilers both have."""
    quantity = {"type": ["string", "number"], "minimum": 0, "pattern": r"^[0-9]+(\.[0-9]+)?([mkMGTPE]|[KMGTPE]i|[eE][0-9]+)?$"}
    quantities = fields({"cpu": quantity, "memory": quantity, "ephemeral-storage": quantity})
    operator = one_of("In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt")
    toleration = {
        "key": STRING,
        "operator": one_of("Exists", "Equal"),
        "value": STRING,
        "effect": one_of("NoSchedule", "PreferNoSchedule", "NoExecute"),
        "tolerationSeconds": {"type": "integer"},
    }
    mount = {
        "name": NAME,
        "mountPath": {"type": "string", "pattern": "^/"},
        "readOnly": BOOLEAN,
        "recursiveReadOnly": one_of("Disabled", "IfPossible", "Enabled"),
        "subPath": STRING,
        "subPathExpr": STRING,
        "mountPropagation": one_of("None", "HostToContainer"),
    }
    container = {"type": "object", "required": ["name", "image"], "properties": {"name": NAME, "image": WORD}}
    source = fields({"name": NAME, "optional": BOOLEAN}, "name")
    option = fields({"name": WORD, "value": STRING}, "name")
    dns = {"nameservers": array(shared("address"), maxItems=3), "searches": array(WORD), "options": array(option)}
    return {
        "labels": LABELS,
        "annotations": ANNOTATIONS,
        "serviceAccount": fields({"annotations": ANNOTATIONS}),
        "revisionHistoryLimit": HISTORY_LIMIT,
        "resources": fields({"requests": quantities, "limits": quantities}),
        "nodeSelector": STRINGS,
        "nodeRequirements": array(fields({"key": WORD, "operator": operator, "values": array(STRING)}, "key", "operator")),
        "tolerations": array(fields(toleration)),
        "podAnnotations": STRINGS,
        "podLabels": LABELS,
        "env": array(fields({"name": WORD, "value": STRING, "valueFrom": {"type": "object"}}, "name")),
        "envFrom": array(fields({"prefix": WORD, "configMapRef": source, "secretRef": source})),
        "config": shared("config"),
        "updateStrategy": fields({"type": STRING, "rollingUpdate": fields({"maxSurge": PODS, "maxUnavailable": PODS})}),
        "minReadySeconds": SECONDS,
        "priorityClassName": OPTIONAL_NAME,
        "dnsPolicy": one_of("", "None", "ClusterFirst", "ClusterFirstWithHostNet", "Default"),
        "dnsConfig": fields(dns),
        "hostAliases": array(every(ip=shared("address"), hostnames=array(NAME))),
        "extraContainers": array(container),
        "extraInitContainers": array(container),
        "extraVolumes": array({"type": "object", "required": ["name"], "properties": {"name": NAME}}),
        "extraVolumeMounts": array(fields(mount, "name", "mountPath")),
    }


def gateway() -> Schema:
    own = {"drainLeadSeconds": SECONDS, "drainSeconds": SECONDS, "trialSeconds": SECONDS, "maxSurge": PODS, "raiseSocketBuffers": BOOLEAN}
    return fields(own | pod(), "drainLeadSeconds", "drainSeconds")


def reconciler() -> Schema:
    own = {
        "replicas": {"type": "integer", "minimum": 1},
        "drainLeadSeconds": SECONDS,
        # Kubernetes wants it below the Deployment's progress deadline.
        "minReadySeconds": integer(0, 599),
        "podDisruptionBudget": fields({"enabled": BOOLEAN, "minAvailable": OPTIONAL_PODS, "maxUnavailable": OPTIONAL_PODS}),
        "affinity": fields({"nodeAffinity": OBJECT, "podAffinity": OBJECT, "podAntiAffinity": OBJECT}),
        "topologySpreadConstraints": array({"type": "object", "required": ["maxSkew", "topologyKey", "whenUnsatisfiable"]}),
    }
    return fields(pod() | own, "replicas")


def accepted_policy() -> Schema:
    """A reconciler starts only with the kinds of policy that it looks for, which are the policies in its ambient role."""
    objects = yaml.safe_load_all((MANIFESTS / "components/ambient/rbac.yaml").read_text())
    rules = [rule for one in objects for rule in one.get("rules", []) if rule["resources"][0].endswith("policies")]
    kinds = [re.escape(f"{resource}.{rule['apiGroups'][0]}") for rule in rules for resource in rule["resources"]]
    return {"type": "string", "pattern": rf"^({'|'.join(kinds)})(/[^/,\s$]+){{1,2}}$"}


def ambient() -> Schema:
    """Helpers run on the gateways' nodes, so they have no values for placement."""
    placement = ("nodeSelector", "nodeRequirements", "tolerations")
    helper = {key: schema for key, schema in pod().items() if key not in (*placement, "config")}
    required = {
        "enabled": BOOLEAN,
        "acceptBypassedPolicies": BOOLEAN,
        "netnsDir": FOLDER,
        "cni": every(enabled=BOOLEAN, confDir=FOLDER, binDir=FOLDER),
        "helper": fields(helper | {"maxSurge": PODS}),
    }
    optional = {
        "excludeOutbound": array(EXCLUSION, maxItems=64),
        "acceptedPolicies": array(accepted_policy()),
        "startupTaint": BOOLEAN,
        "startupTaintKey": {"type": "string", "pattern": rf"^(({_LABEL}(\.{_LABEL})*/)?[A-Za-z0-9]([-.\w]{{0,61}}[A-Za-z0-9])?)?$"},
    }
    return fields(required | optional, *required)


def monitoring() -> Schema:
    alerts = {
        "enabled": BOOLEAN,
        "namespace": OPTIONAL_NAMESPACE,
        "labels": STRINGS,
        "annotations": ANNOTATIONS,
        "alertLabels": {**STRINGS, "propertyNames": {"pattern": "^[a-zA-Z_][a-zA-Z0-9_]*$"}},
        "disabled": array(one_of(*alert_rules())),
        "runbookBaseUrl": {"type": "string", "pattern": r"^(https?://[^\s#?{}]+)?$"},
    }
    dashboards = {"enabled": BOOLEAN, "namespace": OPTIONAL_NAMESPACE, "labels": STRINGS, "annotations": STRINGS}
    return {"alerts": fields(alerts), "dashboards": fields(dashboards)}


def values() -> Schema:
    crd = yaml.safe_load((MANIFESTS / "base/crds.yaml").read_text())
    spec = crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]
    switch, parameters = every(enabled=BOOLEAN), shared("parameters")
    image = {
        "registry": {"type": "string", "pattern": r"^([-\w.:\[\]]+(/[-\w.]+)*/?)?$"},
        "repository": WORD,
        # `--set image.tag=2` gives a number.
        "tag": {"type": ["string", "integer"], "pattern": r"^\w[-.\w]{0,127}$"},
        "digest": {"type": "string", "pattern": "^(sha256:[0-9a-f]{64})?$"},
        "pullPolicy": one_of("", "Always", "IfNotPresent", "Never"),
        "pullSecrets": array(NAME | every(name=NAME) | {"type": ["string", "object"]}),
        "architectures": array(one_of("amd64", "arm64"), minItems=1),
    }
    interval = {"type": "string", "pattern": "^([0-9]+(ms|s|m|h))+$"}
    relabeling = {
        "action": WORD,
        "sourceLabels": array(WORD),
        "separator": STRING,
        "regex": STRING,
        "modulus": {"type": "integer"},
        "targetLabel": WORD,
        "replacement": STRING,
    }
    monitor = {
        "enabled": BOOLEAN,
        "namespace": OPTIONAL_NAMESPACE,
        "labels": STRINGS,
        "annotations": ANNOTATIONS,
        "interval": interval,
        "scrapeTimeout": {"type": "string", "pattern": "^([0-9]+(ms|s|m|h))*$"},
        "honorLabels": BOOLEAN,
        "relabelings": array(fields(relabeling)),
        "metricRelabelings": array(fields(relabeling)),
    }
    required = {
        "image": fields(image, "repository", "tag", "architectures"),
        "gateway": gateway(),
        "reconciler": reconciler(),
        "addresses": addresses(),
        "gatewayClass": fields({"create": one_of(True, False, "auto"), "name": NAME, "parameters": parameters}, "create", "name"),
        "ingressClass": fields({"create": BOOLEAN, "name": NAME, "default": BOOLEAN, "parameters": parameters}, "create", "name"),
        "mesh": switch,
        "ambient": ambient(),
        "lowPorts": switch,
        "serviceMonitor": fields(monitor, "enabled", "interval"),
        "selinux": switch,
        "openshift": switch,
        "crds": every(install=BOOLEAN),
    }
    # The names of their GatewayParameters are longer by a prefix.
    extra_class = {"name": NAME | {"maxLength": 234}, "parameters": parameters}
    optional = {
        "enabled": BOOLEAN,
        # Helm passes it to every subchart, so other charts decide its keys and their forms. templates/_image.tpl checks these two.
        "global": OBJECT | {"properties": {"imageRegistry": {}, "imagePullSecrets": {}}},
        "namespaceOverride": OPTIONAL_NAMESPACE,
        "watchNamespaces": array(OPTIONAL_NAMESPACE | {"minLength": 1}),
        "commonLabels": LABELS,
        "commonAnnotations": ANNOTATIONS,
        "serviceAccount": fields({"annotations": ANNOTATIONS}),
        "revisionHistoryLimit": HISTORY_LIMIT,
        "extraObjects": {"type": ["array", "object"]},
        # Peers may lack the capability for lower ports.
        "ports": fields(dict.fromkeys(configuration("ports")["properties"], integer(1024, 65535))),
        "http3": switch,
        "scaleToZero": switch,
        "issuerSecret": OPTIONAL_NAME | {"not": {"enum": ["meshgate-ca", "meshgate-ca-rotation"]}},
        "parameters": parameters,
        "extraGatewayClasses": array(fields(extra_class, "name")),
        "extraIngressClasses": array(fields(extra_class | {"default": BOOLEAN}, "name")),
        "keepLoadBalancers": BOOLEAN,
        "rbac": fields({"create": BOOLEAN, "aggregate": BOOLEAN}),
        "flowSchema": fields({"create": one_of(True, False, "auto")}),
        "podMonitor": fields(monitor),
        "criticalPodsQuota": fields({"create": BOOLEAN}),
        **monitoring(),
    }
    return {
        "$schema": "http://json-schema.org/draft-07/schema#",
        "$comment": "Generated by `.ci/chart --update`. Do not edit.",
        **fields(required | optional, *required),
        "definitions": {"address": ADDRESS, "range": RANGE, "config": configuration("Top-level keys"), "parameters": strict(spec)},
    }


def address_forms() -> list[dict[str, Any]]:
    """Each form of address, with the keys that must have it. The key of a list stands for its items."""
    root = values()

    def keys(schema: Schema, form: str, path: str) -> Iterator[str]:
        schema = resolved(schema, root)
        if schema.get("description") == form:
            yield path
        for name, child in schema.get("properties", {}).items():
            yield from keys(child, form, f"{path}.{name}".lstrip("."))
        for child in filter(None, [schema.get("items"), schema.get("then"), *schema.get("allOf", [])]):
            yield from keys(child, form, path)

    return [{"expected": form, "keys": list(keys(root, form, "")), "anyOf": patterns} for form, patterns in _FORMS.items()]
