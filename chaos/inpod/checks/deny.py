"""AuthorizationPolicies that deny."""

from inpod import client, objects
from inpod.check import Call, Run, check
from inpod.pod import Pod
from testkit.objects import MESHGATE_API, Object, make, route

VAULT_ACCOUNTS = {"type": "ServiceAccount", "serviceAccount": {"namespace": "vault", "name": "*"}}
OPEN_CLIENT = {"type": "ServiceAccount", "serviceAccount": {"namespace": "open", "name": "client"}}
GATEWAY = {"type": "Gateway", "gateway": {"namespace": "vault", "name": "edge"}}


def deny_all_but(*sources: Object, **rule: object) -> Object:
    spec = {"action": "DENY", "targetRefs": [{"kind": "Pod", "selector": {}}], "rules": [{"notSources": sources, **rule}]}
    return make(MESHGATE_API, "AuthorizationPolicy", "vault/outsiders", spec=spec)


def consumer_route(to: Pod) -> Object:
    parent = {"group": "", "kind": "Service", "namespace": to.namespace, "name": to.name, "port": objects.SERVICE_PORTS["http"]}
    return route(f"open/own-{to.name}", [parent], [{"backendRefs": [parent]}])


@check()
def deny(run: Run) -> None:
    """A DENY with notSources holds at the Service, at the pod's address, under a client's own route and through a Gateway."""
    insider = run.pods["vault/client"]
    outsider = run.pods["open/client"]
    servers = [run.pods["vault/near"], run.pods["vault/far"]]
    own_routes = [consumer_route(pod) for pod in servers]

    def enforce(*policies: Object) -> None:
        run.cluster.policies = list(policies)
        run.cluster.apply()

    def at_services(source: Pod, path: str = "/") -> list[int]:
        return [client.get(source.netns, run.cluster.services[pod.key].at("http"), path)[0] for pod in servers]

    def at_gateways(path: str = "/") -> list[int]:
        return [client.get(node.netns, node.gateway, path)[0] for node in run.cluster.nodes]

    enforce(deny_all_but(VAULT_ACCOUNTS))
    run.did("denied all but the service accounts of vault; each pair of statuses is for one node and for two")
    for pod in servers:
        run.expect(f"all ways from {insider} to {pod}", run.ways(insider, pod), "encrypted")
        run.expect(f"all ways from {outsider} to {pod}", run.ways(outsider, pod), "denied")
    run.equal("statuses at the Services", at_services(outsider), [403, 403])
    run.equal("statuses through the Gateway", at_gateways(), [403, 403])
    enforce(deny_all_but(VAULT_ACCOUNTS), *own_routes)
    run.equal("statuses under the client's own routes", at_services(outsider), [403, 403])

    enforce(deny_all_but(OPEN_CLIENT, GATEWAY), *own_routes)
    run.did(f"denied all but {outsider} and the Gateway")
    run.equal("their statuses", at_services(outsider) + at_gateways(), [200] * 4)
    run.equal(f"statuses of {insider}", at_services(insider), [403, 403])

    ports = {"ports": [servers[0].at("http").port]}
    enforce(deny_all_but(VAULT_ACCOUNTS, networkAttributes=ports, httpAttributes={"paths": [{"value": "/admin"}]}), *own_routes)
    run.did("denied only /admin on the HTTP port")
    for path, status in (("/", 200), ("/admin", 403), ("//admin", 403), ("/%61dmin/users", 403)):
        run.equal(f"statuses of {outsider} and the Gateway for {path}", at_services(outsider, path) + at_gateways(path), [status] * 4)
    run.equal(f"statuses of {insider} for /admin", at_services(insider, "/admin"), [200, 200])
    run.expect("to that port at the pods' addresses", [Call(outsider, pod.at("http"), pod) for pod in servers], "refused")
    run.expect("to another port", [Call(outsider, pod.at("tcp"), pod) for pod in servers], "encrypted")
