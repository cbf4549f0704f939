# The values.yaml of release 0.2.0, without its comments. Do not edit.
image:
  repository: meshgate.dev/meshgate
  tag: dev
  digest: ""
  pullPolicy: ""
  pullSecrets: []
  architectures: [amd64, arm64]
gateway:
  drainLeadSeconds: 30
  drainSeconds: 240
  resources:
    requests: {cpu: 100m, memory: 64Mi}
    limits: {memory: 1Gi}
  nodeSelector:
    kubernetes.io/os: linux
  nodeRequirements: []
  tolerations:
  - operator: Exists
  podAnnotations: {}
  podLabels: {}
  env: []
  config:
    accessLog: "off"
reconciler:
  replicas: 2
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 1Gi}
  nodeSelector:
    kubernetes.io/os: linux
  nodeRequirements: []
  tolerations: []
  podAnnotations: {}
  podLabels: {}
  env: []
  config: {}
addresses:
  mode: service
parameters: {}
gatewayClass:
  create: auto
  name: meshgate
  parameters: {}
ingressClass:
  create: true
  name: meshgate
  default: false
  parameters: {}
mesh:
  enabled: false
ambient:
  enabled: false
  acceptBypassedPolicies: false
  netnsDir: /var/run/netns
  cni:
    enabled: true
    confDir: /etc/cni/net.d
    binDir: /opt/cni/bin
  helper:
    resources:
      requests: {cpu: 10m, memory: 32Mi}
      limits: {memory: 256Mi}
    podAnnotations: {}
    podLabels: {}
    env: []
lowPorts:
  enabled: false
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}
alerts:
  enabled: false
  labels: {}
  alertLabels: {}
  disabled: []
  runbookBaseUrl: ""
dashboards:
  enabled: false
  namespace: ""
  labels: {}
  annotations: {}
selinux:
  enabled: false
openshift:
  enabled: false
crds:
  install: true
