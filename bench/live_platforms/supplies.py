"""What a cluster has and a platform's files may lack: Services, endpoints, certificates, password files and the old class."""

import ipaddress
from collections.abc import Iterator
from pathlib import Path

from live_platforms.inputs import Platform, annotation, key
from testkit import objects
from testkit.objects import Object
from testkit.peers import node_name
from testkit.tls import self_signed

FIRST_POD = ipaddress.ip_address("127.0.2.1")
# The pods' port for the first port of each Service. The others follow.
FIRST_PORT = 8000


def absent_services(platform: Platform) -> list[Object]:
    """The Services that are only named. A host whose backend then has a port name is not converted, so those are left out."""
    ports: dict[str, set[int]] = {}
    for ingress in platform.all("Ingress").values():
        paths = (path for rule in ingress["spec"].get("rules") or [] for path in (rule.get("http") or {}).get("paths") or [])
        for backend in (ingress["spec"].get("defaultBackend") or {}, *(path["backend"] for path in paths)):
            if number := backend.get("service", {}).get("port", {}).get("number"):
                ports.setdefault(key(ingress, backend["service"]["name"]), set()).add(number)
    present = platform.all("Service")
    return [objects.make("v1", "Service", name, spec={"ports": [{"name": f"p{port}", "port": port} for port in sorted(numbers)]})
            for name, numbers in ports.items() if name not in present]


def absent_classes(platform: Platform) -> list[Object]:
    """The new class serves the Ingresses of another one only while that exists."""
    classes = {one["metadata"]["name"]: one["metadata"].get("annotations") or {} for one in platform.all("IngressClass").values()}
    served = {name.strip() for annotations in classes.values() for name in annotations.get("meshgate.dev/also-serves", "").split(",")}
    return [objects.make(objects.NETWORKING_API, "IngressClass", name, spec={"controller": "k8s.io/ingress-nginx"})
            for name in sorted(served - {"", "<none>", *classes})]


def pods(platform: Platform) -> dict[str, Object]:
    """Gives each Service one pod. Returns the Services by the address of their pod."""
    services = [one for one in platform.all("Service").values() if one["spec"].get("type") != "ExternalName"] + absent_services(platform)
    return {str(FIRST_POD + number): service for number, service in enumerate(services)}


def pod_ports(service: Object) -> dict[int, Object]:
    return dict(enumerate(service["spec"].get("ports") or [], FIRST_PORT))


def endpoints(platform: Platform) -> Iterator[Object]:
    for address, service in pods(platform).items():
        ports = [{"name": port.get("name") or "", "protocol": port.get("protocol") or "TCP", "port": number}
                 for number, port in pod_ports(service).items()]
        yield objects.endpoint_slice(key(service), ports, [objects.endpoint(address, node_name(1))])


def certificates(platform: Platform, folder: Path) -> Iterator[Object]:
    """Each is valid for the hosts that are listed with its Secret."""
    default = platform.class_reference("defaultCertificate")
    hosts: dict[str | None, list[str]] = {default: []}
    for ingress in platform.all("Ingress").values():
        for entry in ingress["spec"].get("tls") or []:
            secret = key(ingress, entry["secretName"]) if entry.get("secretName") else default
            hosts.setdefault(secret, []).extend(entry.get("hosts") or [])
    for secret, names in hosts.items():
        if secret:
            yield objects.tls_secret(secret, self_signed(folder, "platform.test", aliases=names))


def password_files(platform: Platform, password_hash: str) -> Iterator[Object]:
    for ingress in platform.all("Ingress").values():
        if name := annotation(ingress, "auth-secret"):
            data = {"ann": password_hash} if annotation(ingress, "auth-secret-type") == "auth-map" else {"auth": f"ann:{password_hash}"}
            yield objects.make("v1", "Secret", key(ingress, name), stringData=data)


def missing(platform: Platform, folder: Path, password_hash: str) -> list[Object]:
    """The objects that both peers get besides the platform's files. `folder` is for temporary files."""
    secrets = {key(one): one for one in (*certificates(platform, folder), *password_files(platform, password_hash))}
    present = platform.all("Secret")
    return [*absent_classes(platform), *absent_services(platform), *endpoints(platform),
            *(secret for name, secret in secrets.items() if name not in present)]
