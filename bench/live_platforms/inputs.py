"""A platform's objects, and what the two migrations make of them."""

from dataclasses import dataclass
from pathlib import Path

from testkit.objects import Object


def key(one: Object, name: str | None = None) -> str:
    """The namespace/name of an object, or of another one that it refers to by `name`."""
    name = name or one["metadata"]["name"]
    return name if "/" in name else f"{one['metadata'].get('namespace') or 'default'}/{name}"


def annotation(ingress: Object, name: str) -> str:
    return str((ingress["metadata"].get("annotations") or {}).get(f"nginx.ingress.kubernetes.io/{name}", ""))


@dataclass(frozen=True)
class Platform:
    folder: Path
    # The objects in the folder.
    objects: list[Object]
    # What `migrate ingress-nginx` writes.
    classes: list[Object]
    # What `migrate gateway-api` writes, and the hosts of its report.
    conversion: list[Object]
    hosts: list[Object]

    def all(self, kind: str) -> dict[str, Object]:
        """The objects of a kind before the conversion, by their key."""
        return {key(one): one for one in (*self.objects, *self.classes) if one.get("kind") == kind}

    def class_reference(self, field: str) -> str | None:
        """The key of the object that the class's parameters name in a field of `spec.ingress`."""
        parameters = next(one for one in self.classes if one["kind"] == "GatewayParameters")
        reference = parameters["spec"].get("ingress", {}).get(field)
        return key({"metadata": parameters["metadata"] | reference}) if reference else None

    def setting(self, name: str) -> str:
        """An entry of the controller's ConfigMap."""
        config_map = self.all("ConfigMap").get(self.class_reference("configMap") or "", {})
        return str((config_map.get("data") or {}).get(name, ""))
