# The values of the meshgate chart. presets/ has those for several platforms. An unknown key is an error.

# For a parent chart's `condition: meshgate.enabled`. This chart itself ignores it.
enabled: true
# The namespace to run in, which must exist. If empty, the release's.
namespaceOverride: ""
# Serves only these namespaces, which must exist, and meshgate's own. Reconcilers then get a Role in each, and cannot read
# Secrets elsewhere. If empty, all are served. See docs/guides/namespaces.md.
watchNamespaces: []
# Labels for all of the chart's objects and pods. They are never part of a selector.
commonLabels: {}

image:
  # No image is published. Push the release's image to your registry, and name it here.
  repository: meshgate.dev/meshgate
  tag: 0.4.0
  # If set, such as sha256:..., it is used instead of the tag.
  digest: ""
  # Always, IfNotPresent or Never. If empty, Kubernetes decides by the tag.
  pullPolicy: ""
  # Names of Secrets in meshgate's namespace.
  pullSecrets: []
  # The architectures that you built the image for. Other nodes get no pods.
  architectures: [amd64, arm64]

# The ports of gateways, which use the host network, and of reconcilers. Choose them before you install, because peers
# with different ports may not find each other (docs/guides/install.md).
ports:
  tunnel: 15443
  sync: 15444
  join: 15445
  admin: 15000
  metrics: 15020

# A TLS Secret in meshgate's namespace with your own CA, which then issues the mesh's certificates. If empty, the mesh
# generates a CA. See docs/guides/issuer.md.
issuerSecret: ""

# HTTP/3 on the UDP port of each HTTPS listener. `parameters.http3: false`, which some presets set, keeps it from a class.
http3:
  enabled: false

# One gateway runs on each node and carries the traffic.
gateway:
  # How long a gateway without a successor keeps accepting after SIGTERM, so that load balancers can drop its node.
  drainLeadSeconds: 30
  # How long a replaced or stopped gateway keeps its open connections. The pod's grace period follows from both values.
  drainSeconds: 240
  # On how many nodes at once a rollout starts a new gateway beside the old one: a positive number, or a percentage of
  # the nodes such as 10%. Each round takes about 15 s, so raise it on a large cluster.
  maxSurge: 1
  # As in a DaemonSet. Its maxSurge wins over the one above. Only a RollingUpdate with maxUnavailable 0 is accepted,
  # because any other strategy stops the old gateway before the new one can take over.
  updateStrategy: {}
  # How long a new gateway must serve before the old one is stopped. If it dies sooner, the old one serves again.
  trialSeconds: 10
  # As in a DaemonSet. Prefer trialSeconds: with this one, Kubernetes can pause a rollout until the DaemonSet next changes.
  minReadySeconds: 0
  # The kubelet does not evict critical pods, and stops them last when the node shuts down. If empty, no class.
  priorityClassName: system-node-critical
  # During an upgrade, a node needs room for two gateways. The init containers get the same resources.
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}
  # Runs a privileged init container that raises the node's net.core.rmem_max and wmem_max to 4 MiB, for the tunnel.
  raiseSocketBuffers: false
  dnsPolicy: ClusterFirstWithHostNet
  nodeSelector:
    kubernetes.io/os: linux
  # Further requirements for nodes, as in the matchExpressions of a node affinity. Fargate and virtual nodes are always
  # excluded.
  nodeRequirements: []
  tolerations:
  - operator: Exists
  podAnnotations: {}
  podLabels: {}
  # Further environment variables, such as {name: MESHGATE_LOG, value: debug}.
  env: []
  # Further volumes, and their mounts in the gateway's container.
  extraVolumes: []
  extraVolumeMounts: []
  # Further keys of the configuration file (docs/reference/configuration.md), such as trustedProxies or traces.
  config:
    accessLog: "off"

# Reconcilers watch the API server and compile the routes. One leads, and the others stand by.
reconciler:
  replicas: 2
  # How long a leader keeps leading after SIGTERM, while its successor reads the cluster. Raise it to the time in the log
  # line "read everything from the API server" of a reconciler that starts alone. The pod's grace period follows.
  drainLeadSeconds: 6
  # As a Deployment's strategy. It must be a RollingUpdate that keeps one reconciler running. By default it adds one pod,
  # and stops one early if there are several.
  updateStrategy: {}
  minReadySeconds: 0
  # The chart creates this class.
  priorityClassName: meshgate
  # If empty, Kubernetes's default.
  dnsPolicy: ""
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 1Gi}
  nodeSelector:
    kubernetes.io/os: linux
  nodeRequirements: []
  tolerations: []
  # As in a pod. A podAntiAffinity replaces the default one, which prefers different nodes. A node must meet both a
  # nodeAffinity and nodeRequirements.
  affinity: {}
  # A constraint without a labelSelector counts the reconcilers.
  topologySpreadConstraints: []
  podAnnotations: {}
  podLabels: {}
  env: []
  extraVolumes: []
  extraVolumeMounts: []
  config: {}

# How Gateways get addresses: the section kubernetes.gatewayAddresses of the configuration (docs/guides/addresses.md).
#   {mode: service}                                         a Service for each Gateway
#   {mode: host}                                            the nodes' own addresses
#   {mode: pool, ranges: [10.97.1.0/24], announced: true}   a range that you route to the nodes
addresses:
  mode: service

# The spec of GatewayParameters (docs/reference/crds.md) for all classes. For example:
#   service:
#     annotations: {service.beta.kubernetes.io/aws-load-balancer-scheme: internet-facing}
parameters: {}

gatewayClass:
  # true, false, or auto: only if the cluster has the Gateway API CRDs.
  create: auto
  name: meshgate
  # Merged over `parameters`, for Gateways only.
  parameters: {}

ingressClass:
  create: true
  name: meshgate
  # Whether it also serves the Ingresses that name no class.
  default: false
  # Merged over `parameters`, for the one Service of all Ingresses. Its name and fixed address belong here.
  parameters: {}

# Further classes, such as an internal one (docs/guides/internal-class.md). Each has a name, and parameters that are
# merged over `parameters`. An IngressClass may also have `default: true`.
extraGatewayClasses: []
extraIngressClasses: []

# If false, `helm uninstall` runs a Job that deletes the Services of all Gateways and IngressClasses, and so their load
# balancers. The Job has the reconcilers' resources, pod labels and nodes. If true, Helm also keeps the IngressClasses.
keepLoadBalancers: false

# Routes and policies for traffic between pods. Gateways then run as root with NET_ADMIN.
mesh:
  enabled: false

# The ambient mesh: the label meshgate.dev/mesh enrolls pods, and all traffic between them takes the tunnel. A helper
# with SYS_ADMIN then runs beside each gateway. Gateways gain no capability.
ambient:
  enabled: false
  # Traffic in the mesh bypasses the pod network's own kinds of policy, so they block enrollment. These do not. Each is
  # RESOURCE.GROUP/NAME or RESOURCE.GROUP/NAMESPACE/NAME, such as ciliumnetworkpolicies.cilium.io/shop/allow-dns.
  acceptedPolicies: []
  # Accepts all such policies.
  acceptBypassedPolicies: false
  # Lets reconcilers patch Nodes. Give new nodes the taint meshgate.dev/not-ready:NoSchedule, and the leader removes it
  # once the node protects new pods. All of meshgate's pods then tolerate it.
  startupTaint: false
  # A further key that the leader removes. An autoscaler whose flags you cannot set needs one with its prefix, such as
  # startup-taint.cluster-autoscaler.kubernetes.io/meshgate.
  startupTaintKey: ""
  # Ranges and ports that enrolled pods reach by the pod network, unencrypted and without the gateway. For example:
  # [10.20.0.0/16, 5432, 8000-8100/udp, "10.30.0.5:6379", "[fd00:20::/64]:443"]
  excludeOutbound: []
  # The folder in which the container runtime mounts the network namespaces of pods.
  netnsDir: /var/run/netns
  # The chained CNI plugin, which captures a new pod before it starts (docs/design/ambient-start.md). Without it, a new
  # strict pod is unprotected until its gateway has learned its address.
  cni:
    enabled: true
    # The folders from which the container runtime reads its CNI configuration and plugins.
    confDir: /etc/cni/net.d
    binDir: /opt/cni/bin
  helper:
    # As gateway.maxSurge. The new helper stands by until the old one exits.
    maxSurge: 1
    updateStrategy: {}
    minReadySeconds: 0
    priorityClassName: system-node-critical
    # During an upgrade, a node needs room for two helpers. There is no memory limit, because cgroup v2 charges the
    # socket buffers of enrolled pods to the helper. If Helm finds a ResourceQuota that demands one, it sets the gateway's.
    resources:
      requests: {cpu: 10m, memory: 32Mi}
    dnsPolicy: ""
    podAnnotations: {}
    podLabels: {}
    env: []
    extraVolumes: []
    extraVolumeMounts: []

# Lets gateways bind ports below 1024, as root with NET_BIND_SERVICE. The address modes host and pool imply it.
lowPorts:
  enabled: false

# A PodMonitor for the Prometheus operator, whose CRDs it needs.
podMonitor:
  enabled: false
  interval: 15s
  # Labels by which your Prometheus selects PodMonitors.
  labels: {}
  # As in a PodMonitor's endpoint, such as [{action: drop, sourceLabels: [__name__], regex: .*_bucket}].
  metricRelabelings: []

# A ServiceMonitor instead. It loses gateways above 1,000 nodes, or above 500 with the ambient mesh.
serviceMonitor:
  enabled: false
  interval: 15s
  # Labels by which your Prometheus selects ServiceMonitors.
  labels: {}
  # As in a ServiceMonitor's endpoint, such as [{action: drop, sourceLabels: [__name__], regex: .*_bucket}].
  metricRelabelings: []

# A PrometheusRule with meshgate's alerts (docs/guides/alerts.md). It needs the Prometheus operator's CRDs.
alerts:
  enabled: false
  # Labels by which your Prometheus selects PrometheusRules.
  labels: {}
  # Labels for every alert, such as {team: platform}.
  alertLabels: {}
  # Alerts to leave out, such as [MeshgateTunnelOnTCP].
  disabled: []
  # The URL of your copy of the repository, such as https://git.example/meshgate/blob/main. If it is empty, an alert's
  # runbook_url is a path in the repository.
  runbookBaseUrl: ""

# Grafana dashboards, in ConfigMaps with the label grafana_dashboard: "1".
dashboards:
  enabled: false
  # Where Grafana's sidecar looks for them. If it is empty, meshgate's namespace.
  namespace: ""
  labels: {}
  # Such as {grafana_folder: meshgate}.
  annotations: {}

# Runs gateways with the SELinux type spc_t, so that they may write to their host folders.
selinux:
  enabled: false

# Grants the security context constraints that OpenShift requires.
openshift:
  enabled: false

rbac:
  # If false, the chart creates the service accounts, but no roles or bindings.
  create: true
  # Lets the standard role `view` read meshgate's kinds, and `edit` and `admin` write RoutePolicies and
  # AuthorizationPolicies.
  aggregate: true

# A FlowSchema that lets the reconcilers renew their Lease while the API server is busy with other workloads.
flowSchema:
  # true, false, or auto: only if rbac.create is true, because it too needs an administrator's rights.
  create: auto

# A ResourceQuota that limits nothing. Without it, GKE admits pods of a system priority class only in kube-system.
criticalPodsQuota:
  create: true

# meshgate's own CRDs, and the admission policies that guard them. They are upgraded with the release, and stay when it
# is uninstalled.
crds:
  install: true
