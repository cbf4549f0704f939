"""The names, addresses and contents of the cluster's objects. They have the size of real ones, because the leader parses them."""

import dataclasses
import ipaddress
import uuid

from testkit.objects import Object, make

# Node n has the address FIRST_NODE + n, and the n-th /24 after FIRST_POD for its pods.
NODE_RANGE = ipaddress.IPv4Network("10.89.0.0/16")
FIRST_NODE = NODE_RANGE[1]
FIRST_POD = ipaddress.IPv4Address("10.128.0.0")
MAX_NODES = 32768
ZONES = 3
PORT = 8080
TIME = "2027-01-01T00:00:00Z"
CONDITIONS = ("PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled")


def node_name(node: int) -> str:
    return f"node-{node}"


def node_address(node: int) -> str:
    return str(FIRST_NODE + node)


def pod_address(node: int, host: int) -> str:
    return str(FIRST_POD + 256 * node + host)


def zone(node: int) -> str:
    return f"zone-{node % ZONES}"


def stored() -> Object:
    """The metadata that the API server would have added."""
    return {"uid": str(uuid.uuid4()), "creationTimestamp": TIME}


def node_object(node: int) -> Object:
    name, pods = node_name(node), f"{pod_address(node, 0)}/24"
    labels = {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64",
              "topology.kubernetes.io/zone": zone(node), "topology.kubernetes.io/region": "region"}
    healthy = {"MemoryPressure": "False", "DiskPressure": "False", "PIDPressure": "False", "Ready": "True"}
    status = {
        "addresses": [{"type": "InternalIP", "address": node_address(node)}, {"type": "Hostname", "address": name}],
        "capacity": {"cpu": "16", "memory": "64Gi", "pods": "110"},
        "conditions": [{"type": kind, "status": value, "lastHeartbeatTime": TIME, "lastTransitionTime": TIME} for kind, value in healthy.items()],
        "images": [{"names": [f"images.test/app-{n}@sha256:{n:064}", f"images.test/app-{n}:1.0"], "sizeBytes": 10**8} for n in range(25)],
    }
    return make("v1", "Node", name, stored() | {"labels": labels}, spec={"podCIDR": pods, "podCIDRs": [pods]}, status=status)


def managed_fields(value: object) -> Object:
    """The record that the API server keeps of the fields that a manager has set."""
    if isinstance(value, dict):
        return {f"f:{name}": managed_fields(inner) for name, inner in value.items()}
    if isinstance(value, list):
        return {f'k:{{"index":{index}}}': managed_fields(inner) for index, inner in enumerate(value) if isinstance(inner, dict)}
    return {}


PROBE = {"httpGet": {"path": "/healthz", "port": PORT, "scheme": "HTTP"}, "periodSeconds": 10, "timeoutSeconds": 1, "failureThreshold": 3}
CONTAINER = {
    "name": "app", "image": "images.test/app:1.0", "ports": [{"name": "http", "containerPort": PORT, "protocol": "TCP"}],
    "env": [{"name": f"SETTING_{n}", "value": f"value-of-setting-{n}"} for n in range(8)],
    "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "256Mi"}},
    "readinessProbe": PROBE, "livenessProbe": PROBE,
    "volumeMounts": [{"name": "token", "mountPath": "/var/run/secrets/kubernetes.io/serviceaccount", "readOnly": True}],
}
POD_SPEC = {
    "containers": [CONTAINER],
    "volumes": [{"name": "token", "projected": {"sources": [{"serviceAccountToken": {"path": "token", "expirationSeconds": 3607}}]}}],
    "tolerations": [{"key": f"node.kubernetes.io/{key}", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}
                    for key in ("not-ready", "unreachable")],
}
MANAGED_FIELDS = [{"manager": "kube-controller-manager", "operation": "Update", "apiVersion": "v1", "time": TIME,
                   "fieldsType": "FieldsV1", "fieldsV1": managed_fields({"spec": POD_SPEC})}]


@dataclasses.dataclass
class Pod:
    """A pod of a Deployment or DaemonSet called `app`, whose service account has the same name."""

    namespace: str
    app: str
    node: int
    address: str
    uid: str = dataclasses.field(default_factory=lambda: str(uuid.uuid4()))
    is_scheduled: bool = True
    has_address: bool = True
    is_ready: bool = True
    is_terminating: bool = False

    @property
    def name(self) -> str:
        return f"{self.app}-7d9c5b6f48-{self.uid[:8]}"

    def status(self) -> Object:
        if not self.has_address:
            return {"phase": "Pending"}
        values = {"Ready": self.is_ready, "ContainersReady": self.is_ready}
        container = {"name": "app", "ready": self.is_ready, "restartCount": 0, "image": CONTAINER["image"], "state": {"running": {"startedAt": TIME}},
                     "imageID": f"images.test/app@sha256:{0:064}", "containerID": f"containerd://{self.uid}{self.uid}"}
        return {
            "phase": "Running", "startTime": TIME, "containerStatuses": [container],
            "podIP": self.address, "podIPs": [{"ip": self.address}],
            "hostIP": node_address(self.node), "hostIPs": [{"ip": node_address(self.node)}],
            "conditions": [{"type": kind, "status": str(values.get(kind, True)), "lastTransitionTime": TIME} for kind in CONDITIONS],
        }

    def object(self) -> Object:
        metadata: Object = {"uid": self.uid, "creationTimestamp": TIME, "managedFields": MANAGED_FIELDS,
                            "labels": {"app": self.app, "pod-template-hash": "7d9c5b6f48"}}
        if self.is_terminating:
            metadata |= {"deletionTimestamp": TIME, "deletionGracePeriodSeconds": 30}
        spec: Object = POD_SPEC | {"serviceAccountName": self.app, "hostNetwork": self.address == node_address(self.node)}
        if self.is_scheduled:
            spec["nodeName"] = node_name(self.node)
        return make("v1", "Pod", f"{self.namespace}/{self.name}", metadata, spec=spec, status=self.status())

    def endpoint(self) -> Object:
        conditions = {"ready": self.is_ready and not self.is_terminating, "serving": self.is_ready, "terminating": self.is_terminating}
        return {"addresses": [self.address], "conditions": conditions, "nodeName": node_name(self.node), "zone": zone(self.node),
                "targetRef": {"kind": "Pod", "namespace": self.namespace, "name": self.name, "uid": self.uid}}


@dataclasses.dataclass
class Service:
    namespace: str
    name: str
    pods: list[Pod] = dataclasses.field(default_factory=list)
    metadata: Object = dataclasses.field(default_factory=stored)

    def object(self) -> Object:
        ports = [{"name": "http", "port": 80, "targetPort": PORT}]
        return make("v1", "Service", f"{self.namespace}/{self.name}", spec={"selector": {"app": self.name}, "ports": ports})

    def endpoint_slice(self) -> Object:
        metadata = self.metadata | {"labels": {"kubernetes.io/service-name": self.name}}
        return make("discovery.k8s.io/v1", "EndpointSlice", f"{self.namespace}/{self.name}-x7k2p", metadata, addressType="IPv4",
                    ports=[{"name": "http", "port": PORT, "protocol": "TCP"}], endpoints=[pod.endpoint() for pod in self.pods])
