# The values of the meshgate chart. presets/ has those for several platforms. An unknown key is an error.
# The comment above each key is its description in docs/reference/chart-values.md.

# For `condition: meshgate.enabled` in the dependencies of a parent chart. On its own, this chart cannot be turned off.
enabled: true
# The namespace to run in, which must exist. If empty, meshgate runs in the release's namespace.
namespaceOverride: ""
# Serves only these namespaces, which must exist, and meshgate's own. Reconcilers then get a Role in each, and cannot read
# Secrets elsewhere. If empty, all are served. See docs/guides/namespaces.md.
watchNamespaces: []
# Labels for all of the chart's objects and pods. They are never part of a selector.
commonLabels: {}
# Annotations for all of the chart's objects and pods, so changing them replaces the pods. For the Services of Gateways,
# use `parameters.service.annotations`.
commonAnnotations: {}
# How many old revisions of each DaemonSet and Deployment Kubernetes keeps, for `kubectl rollout undo`. If null, it keeps 10.
revisionHistoryLimit: null
# Further objects to install with the release: a list or a map of objects, or of texts with YAML. Each is a Helm template,
# so write a literal `{{` as `{{ "{{" }}`. They get `commonLabels` and `commonAnnotations`. One without a namespace goes into
# the release's. Add objects of meshgate's own kinds only after the first install, which creates their CRDs.
extraObjects: []
# The name of a TLS Secret in meshgate's namespace with your own CA, which then issues the mesh's certificates. If empty,
# the mesh generates a CA. See docs/guides/issuer.md.
issuerSecret: ""
# Settings for all Gateways and Ingresses, such as `{service: {annotations: {team: edge}}}`. It takes the fields of the
# `spec` of GatewayParameters. See docs/reference/crds.md#gatewayparameters.
parameters: {}
# Further GatewayClasses, such as an internal one. Each has a `name`, and `parameters` that are merged over the top-level
# `parameters`. See docs/guides/internal-class.md.
extraGatewayClasses: []
# Further IngressClasses. Each has a `name`, `parameters` that are merged over the top-level `parameters`, and optionally
# `default: true`.
extraIngressClasses: []
# If false, `helm uninstall` runs a Job that deletes the Services of all Gateways and IngressClasses, and so their load
# balancers. The Job has the reconcilers' resources, pod labels and nodes. If true, Helm also keeps the IngressClasses.
keepLoadBalancers: false
# How Gateways get addresses. `{mode: service}` gives each a Service. `{mode: host}` uses the nodes' own addresses.
# `{mode: pool, ranges: [10.97.1.0/24], announced: true}` uses a range that you route to the nodes. It takes the keys of
# `kubernetes.gatewayAddresses`. See docs/guides/addresses.md and docs/reference/configuration.md.
addresses:
  mode: service

# Values that a parent chart shares with all of its dependencies. Keys of other charts are accepted here.
global:
  # Replaces the host in `image.repository`, unless `image.registry` is set. It may have a path, as in `mirror.example/cache`.
  imageRegistry: ""
  # Secrets to pull the image with, besides `image.pullSecrets`. Each is a name, or `{name: NAME}`.
  imagePullSecrets: []

# The one image that all pods and Jobs run.
image:
  # Replaces the host in `image.repository`, or is put before a repository that has no host.
  registry: ""
  # The image without its tag. No image is published: push the release's image to your registry, and name it here.
  repository: meshgate.dev/meshgate
  # The image's tag.
  tag: 0.4.0
  # The image's digest, such as `sha256:...`. If set, it is used instead of the tag.
  digest: ""
  # When a node pulls the image. If empty, Kubernetes decides by the tag.
  pullPolicy: ""
  # Secrets in meshgate's namespace to pull the image with. Each is a name, or `{name: NAME}`.
  pullSecrets: []
  # The architectures that you built the image for. Other nodes get no pods.
  architectures: [amd64, arm64]

# The chart creates a service account for each workload and Job.
serviceAccount:
  # Annotations for all of the service accounts.
  annotations: {}

# The ports of gateways, which use the host network, and of reconcilers. Choose them before you install, because peers
# with different ports may not find each other. See docs/reference/ports.md.
ports:
  # Carries traffic and gossip between nodes, over UDP, or over TCP where UDP is blocked.
  tunnel: 15443
  # Copies the configuration between peers.
  sync: 15444
  # Where reconcilers issue the certificates of nodes.
  join: 15445
  # The admin API, which `meshctl` uses.
  admin: 15000
  # Serves the metrics and the probes.
  metrics: 15020

http3:
  # Serves HTTP/3 on the UDP port of each HTTPS listener. `parameters.http3: false`, which some presets set, keeps it
  # from a class.
  enabled: false

# One gateway runs on each node and carries the traffic.
gateway:
  # How long a gateway without a successor keeps accepting after SIGTERM, so that load balancers can drop its node.
  drainLeadSeconds: 30
  # How long a replaced or stopped gateway keeps its open connections, at most 7 days. The pod's grace period follows from
  # this and `drainLeadSeconds`. Connections from pods in the mesh can be closed after 12 hours, when their certificates expire.
  drainSeconds: 240
  # On how many nodes at once a rollout starts a new gateway beside the old one: a positive number, or a percentage of
  # the nodes such as `10%`. Each round takes about 15 s, so raise it on a large cluster.
  maxSurge: 1
  # The DaemonSet's `updateStrategy`. Its `maxSurge` wins over `gateway.maxSurge`. Only a RollingUpdate with
  # `maxUnavailable: 0` is accepted, because any other strategy stops the old gateway before the new one can take over.
  updateStrategy: {}
  # How long a new gateway must serve before the old one is stopped. If it dies sooner, the old one serves again.
  trialSeconds: 10
  # How long a new pod must be ready before the rollout goes on. Prefer `trialSeconds`: with this value, Kubernetes can
  # pause a rollout until the DaemonSet next changes.
  minReadySeconds: 0
  # The pods' priority class, or none if empty. The kubelet does not evict critical pods, and stops them last when the
  # node shuts down.
  priorityClassName: system-node-critical
  # The requests and limits of a gateway and of its init containers. During an upgrade, a node needs room for two gateways.
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}
  # Runs a privileged init container that raises the node's `net.core.rmem_max` and `wmem_max` to 4 MiB, for the tunnel.
  raiseSocketBuffers: false
  # The labels that a node needs to get a gateway.
  nodeSelector:
    kubernetes.io/os: linux
  # Further requirements for nodes, as in the `matchExpressions` of a node affinity. Fargate and virtual nodes are always
  # excluded.
  nodeRequirements: []
  # The taints that gateways tolerate. By default they tolerate all, so that every node gets one.
  tolerations:
  - operator: Exists
  # How the pods resolve names. The default lets them resolve Services although they use the host network.
  dnsPolicy: ClusterFirstWithHostNet
  # Labels for the DaemonSet itself, and not its pods.
  labels: {}
  # Annotations for the DaemonSet itself. Changing them restarts no pod.
  annotations: {}
  # Labels for the gateways' pods.
  podLabels: {}
  # Annotations for the gateways' pods.
  podAnnotations: {}
  serviceAccount:
    # Annotations for the service account of the gateways' pods. They win over `serviceAccount.annotations`.
    annotations: {}
  # How many old revisions of the DaemonSet Kubernetes keeps. If null, the top-level `revisionHistoryLimit` applies.
  revisionHistoryLimit: null
  # Further name servers, search domains and resolver options, as in a pod's `dnsConfig`.
  dnsConfig: {}
  # Further entries of `/etc/hosts`, such as `[{ip: 10.0.0.5, hostnames: [login.example]}]`.
  hostAliases: []
  # Further environment variables, such as `[{name: MESHGATE_LOG, value: debug}]` for the log level.
  env: []
  # ConfigMaps and Secrets whose keys become environment variables, such as `[{secretRef: {name: settings}}]`.
  envFrom: []
  # Further volumes, as in a pod's `volumes`.
  extraVolumes: []
  # Where meshgate's container mounts the further volumes, as in its `volumeMounts`.
  extraVolumeMounts: []
  # Further containers, as in a pod's `containers`. They must declare no ports, because a node's old and new pod run side
  # by side on the host network.
  extraContainers: []
  # Further init containers, as in a pod's `initContainers`. They run after the chart's own.
  extraInitContainers: []
  # Further keys of the gateways' configuration file, such as `trustedProxies` or `traces`. See docs/reference/configuration.md.
  config:
    accessLog: "off"

# Reconcilers watch the API server and compile the routes. One leads, and the others stand by.
reconciler:
  # The number of reconcilers.
  replicas: 2
  # How long a leader keeps leading after SIGTERM, while its successor reads the cluster. Raise it to the time in the log
  # line "read everything from the API server" of a reconciler that starts alone. The pod's grace period follows.
  drainLeadSeconds: 6
  # The Deployment's `strategy`. It must be a RollingUpdate that keeps one reconciler running. By default it adds one pod,
  # and stops one early if there are several.
  updateStrategy: {}
  # How long a new pod must be ready before the rollout goes on.
  minReadySeconds: 0
  podDisruptionBudget:
    # Creates a PodDisruptionBudget, which limits how many reconcilers `kubectl drain` evicts at once.
    enabled: true
    # How many reconcilers may be down, as a number or a percentage. It is 1 if this and `minAvailable` are null.
    maxUnavailable: null
    # How many reconcilers must stay, as a number or a percentage. Set either this or `maxUnavailable`.
    minAvailable: null
  # The pods' priority class, or none if empty. The chart creates the class `meshgate`.
  priorityClassName: meshgate
  # The requests and limits of a reconciler, and of the chart's Jobs.
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 1Gi}
  # The labels that a node needs to run a reconciler.
  nodeSelector:
    kubernetes.io/os: linux
  # Further requirements for nodes, as in the `matchExpressions` of a node affinity.
  nodeRequirements: []
  # The taints that reconcilers tolerate.
  tolerations: []
  # The pods' `affinity`. A `podAntiAffinity` replaces the default one, which prefers different nodes. A node must meet
  # both a `nodeAffinity` and `nodeRequirements`.
  affinity: {}
  # Spreads the pods, for example over zones. A constraint without a `labelSelector` counts the reconcilers.
  topologySpreadConstraints: []
  # How the pods resolve names. If empty, Kubernetes uses ClusterFirst.
  dnsPolicy: ""
  # Labels for the Deployment itself, and not its pods.
  labels: {}
  # Annotations for the Deployment itself. Changing them restarts no pod.
  annotations: {}
  # Labels for the reconcilers' pods.
  podLabels: {}
  # Annotations for the reconcilers' pods.
  podAnnotations: {}
  serviceAccount:
    # Annotations for the service account of the reconcilers' pods. They win over `serviceAccount.annotations`.
    annotations: {}
  # How many old revisions of the Deployment Kubernetes keeps. If null, the top-level `revisionHistoryLimit` applies.
  revisionHistoryLimit: null
  # Further name servers, search domains and resolver options, as in a pod's `dnsConfig`.
  dnsConfig: {}
  # Further entries of `/etc/hosts`, such as `[{ip: 10.0.0.5, hostnames: [login.example]}]`.
  hostAliases: []
  # Further environment variables, such as `[{name: MESHGATE_LOG, value: debug}]` for the log level.
  env: []
  # ConfigMaps and Secrets whose keys become environment variables, such as `[{secretRef: {name: settings}}]`.
  envFrom: []
  # Further volumes, as in a pod's `volumes`.
  extraVolumes: []
  # Where meshgate's container mounts the further volumes, as in its `volumeMounts`.
  extraVolumeMounts: []
  # Further containers, as in a pod's `containers`.
  extraContainers: []
  # Further init containers, as in a pod's `initContainers`.
  extraInitContainers: []
  # Further keys of the reconcilers' configuration file, such as `kubernetes.lease` or `kubernetes.publish`. See
  # docs/reference/configuration.md.
  config: {}

gatewayClass:
  # Creates a GatewayClass. With `auto`, the chart does so only if the cluster has the Gateway API CRDs.
  create: auto
  # The name that Gateways give as their `gatewayClassName`.
  name: meshgate
  # Settings for the Gateways of this class, merged over the top-level `parameters`.
  parameters: {}

ingressClass:
  # Creates an IngressClass.
  create: true
  # The name that Ingresses give as their `ingressClassName`.
  name: meshgate
  # Also serves the Ingresses that name no class.
  default: false
  # Settings for the Ingresses of this class, merged over the top-level `parameters`. The name and the fixed address of
  # their one Service belong here.
  parameters: {}

mesh:
  # Applies routes and policies to traffic between pods. Gateways then run as root with NET_ADMIN.
  enabled: false

# In the ambient mesh, the label `meshgate.dev/mesh` enrolls pods, and all traffic between them takes the tunnel.
ambient:
  # Turns on the ambient mesh. A helper with SYS_ADMIN then runs beside each gateway. Gateways gain no capability.
  enabled: false
  # Traffic in the mesh bypasses the pod network's own kinds of policy, so such a policy blocks enrollment unless it is
  # listed here. Each entry is `RESOURCE.GROUP/NAME` or `RESOURCE.GROUP/NAMESPACE/NAME`, such as
  # `ciliumnetworkpolicies.cilium.io/shop/allow-dns`.
  acceptedPolicies: []
  # Enrolls pods whatever policies the pod network has, as if `acceptedPolicies` listed all.
  acceptBypassedPolicies: false
  # Lets reconcilers patch Nodes. Give new nodes the taint `meshgate.dev/not-ready:NoSchedule`, and the leader removes it
  # once the node protects new pods. All of meshgate's pods then tolerate it.
  startupTaint: false
  # The key of a further taint that the leader removes. An autoscaler whose flags you cannot set needs one with its
  # prefix, such as `startup-taint.cluster-autoscaler.kubernetes.io/meshgate`.
  startupTaintKey: ""
  # Ranges and ports that enrolled pods reach by the pod network, unencrypted and without the gateway, such as
  # `[10.20.0.0/16, 5432, 8000-8100/udp, "10.30.0.5:6379", "[fd00:20::/64]:443"]`.
  excludeOutbound: []
  # The folder in which the container runtime mounts the network namespaces of pods.
  netnsDir: /var/run/netns
  cni:
    # Installs a chained CNI plugin, which captures a new pod before it starts. Without it, a new strict pod is
    # unprotected until its gateway has learned its address.
    enabled: true
    # The folder from which the container runtime reads its CNI configuration.
    confDir: /etc/cni/net.d
    # The folder in which the container runtime finds CNI plugins.
    binDir: /opt/cni/bin
  helper:
    # On how many nodes at once a rollout starts a new helper, which stands by until the old one exits. It is a positive
    # number or a percentage.
    maxSurge: 1
    # The DaemonSet's `updateStrategy`, with the limits of `gateway.updateStrategy`.
    updateStrategy: {}
    # How long a new pod must be ready before the rollout goes on.
    minReadySeconds: 0
    # The pods' priority class, or none if empty.
    priorityClassName: system-node-critical
    # The requests and limits of a helper. During an upgrade, a node needs room for two. There is no memory limit, because
    # cgroup v2 charges the socket buffers of enrolled pods to the helper. If Helm finds a ResourceQuota that demands a
    # limit, it sets the gateway's.
    resources:
      requests: {cpu: 10m, memory: 32Mi}
    # How the pods resolve names. If empty, they resolve names as their node does.
    dnsPolicy: ""
    # Labels for the DaemonSet itself, and not its pods.
    labels: {}
    # Annotations for the DaemonSet itself. Changing them restarts no pod.
    annotations: {}
    # Labels for the helpers' pods.
    podLabels: {}
    # Annotations for the helpers' pods.
    podAnnotations: {}
    serviceAccount:
      # Annotations for the service account of the helpers' pods. They win over `serviceAccount.annotations`.
      annotations: {}
    # How many old revisions of the DaemonSet Kubernetes keeps. If null, the top-level `revisionHistoryLimit` applies.
    revisionHistoryLimit: null
    # Further name servers, search domains and resolver options, as in a pod's `dnsConfig`.
    dnsConfig: {}
    # Further entries of `/etc/hosts`, such as `[{ip: 10.0.0.5, hostnames: [login.example]}]`.
    hostAliases: []
    # Further environment variables, such as `[{name: MESHGATE_LOG, value: debug}]` for the log level.
    env: []
    # ConfigMaps and Secrets whose keys become environment variables, such as `[{secretRef: {name: settings}}]`.
    envFrom: []
    # Further volumes, as in a pod's `volumes`.
    extraVolumes: []
    # Where meshgate's container mounts the further volumes, as in its `volumeMounts`.
    extraVolumeMounts: []
    # Further containers, as in a pod's `containers`. They must declare no ports, because a node's old and new pod run side
    # by side on the host network.
    extraContainers: []
    # Further init containers, as in a pod's `initContainers`.
    extraInitContainers: []

scaleToZero:
  # Lets the leader scale idle Deployments and StatefulSets to zero and back, if they have the label `meshgate.dev/sleep-after`.
  # Reconcilers may then read and scale all workloads of the served namespaces. See docs/guides/scale-to-zero.md.
  enabled: false

lowPorts:
  # Lets gateways bind ports below 1024, as root with NET_BIND_SERVICE. The address modes `host` and `pool` imply it.
  enabled: false

# Has the Prometheus operator scrape gateways and reconcilers. It needs the operator's CRDs.
podMonitor:
  # Creates the PodMonitor.
  enabled: false
  # The namespace of the PodMonitor. If empty, it is in meshgate's namespace.
  namespace: ""
  # Labels by which your Prometheus selects PodMonitors, such as `{release: prometheus}`.
  labels: {}
  # Annotations for the PodMonitor.
  annotations: {}
  # The time between two scrapes.
  interval: 15s
  # How long a scrape may take, at most the interval. If empty, Prometheus decides.
  scrapeTimeout: ""
  # Lets a metric's own label win over a target label of the same name.
  honorLabels: false
  # Rules for the targets, which run after the chart's own, such as
  # `[{sourceLabels: [__meta_kubernetes_pod_host_ip], targetLabel: host}]`.
  relabelings: []
  # Rules for the scraped metrics, such as `[{action: drop, sourceLabels: [__name__], regex: .*_bucket}]`.
  metricRelabelings: []

# An alternative to `podMonitor`. It loses gateways above 1,000 nodes, or above 500 with the ambient mesh.
serviceMonitor:
  # Creates the ServiceMonitor.
  enabled: false
  # The namespace of the ServiceMonitor. If empty, it is in meshgate's namespace.
  namespace: ""
  # Labels by which your Prometheus selects ServiceMonitors, such as `{release: prometheus}`.
  labels: {}
  # Annotations for the ServiceMonitor.
  annotations: {}
  # The time between two scrapes.
  interval: 15s
  # How long a scrape may take, at most the interval. If empty, Prometheus decides.
  scrapeTimeout: ""
  # Lets a metric's own label win over a target label of the same name.
  honorLabels: false
  # Rules for the targets, which run after the chart's own, such as
  # `[{sourceLabels: [__meta_kubernetes_pod_host_ip], targetLabel: host}]`.
  relabelings: []
  # Rules for the scraped metrics, such as `[{action: drop, sourceLabels: [__name__], regex: .*_bucket}]`.
  metricRelabelings: []

# meshgate's alerts, for the Prometheus operator. See docs/guides/alerts.md.
alerts:
  # Creates a PrometheusRule with the alerts. It needs the operator's CRDs.
  enabled: false
  # The namespace of the PrometheusRule. If empty, it is in meshgate's namespace.
  namespace: ""
  # Labels by which your Prometheus selects PrometheusRules.
  labels: {}
  # Annotations for the PrometheusRule.
  annotations: {}
  # Labels for every alert, such as `{team: platform}`.
  alertLabels: {}
  # Alerts to leave out, such as `[MeshgateTunnelOnTCP]`.
  disabled: []
  # The URL of your copy of the repository, such as `https://git.example/meshgate/blob/main`. If it is empty, an alert's
  # `runbook_url` is a path in the repository.
  runbookBaseUrl: ""

dashboards:
  # Creates the Grafana dashboards, in ConfigMaps with the label `grafana_dashboard: "1"`.
  enabled: false
  # The namespace in which Grafana's sidecar looks for the ConfigMaps. If empty, they are in meshgate's namespace.
  namespace: ""
  # Labels for the ConfigMaps. They can give `grafana_dashboard` another value.
  labels: {}
  # Annotations for the ConfigMaps, such as `{grafana_folder: meshgate}`.
  annotations: {}

selinux:
  # Runs gateways with the SELinux type `spc_t`, so that they may write to their host folders.
  enabled: false

openshift:
  # Grants the security context constraints that OpenShift requires.
  enabled: false

rbac:
  # Creates roles and their bindings. If false, the chart creates only the service accounts.
  create: true
  # Lets the standard role `view` read meshgate's kinds, and `edit` and `admin` write RoutePolicies,
  # AuthorizationPolicies and EgressPolicies.
  aggregate: true

flowSchema:
  # Creates a FlowSchema that lets the reconcilers renew their Lease while the API server is busy with other workloads.
  # With `auto`, the chart does so only if `rbac.create` is true, because a FlowSchema too needs an administrator's rights.
  create: auto

criticalPodsQuota:
  # Creates a ResourceQuota that limits nothing. Without it, GKE admits pods of a system priority class only in kube-system.
  create: true

crds:
  # Installs meshgate's own CRDs, and the admission policies that guard them. They are upgraded with the release, and stay
  # when it is uninstalled.
  install: true
