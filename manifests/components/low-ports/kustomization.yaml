# Lets gateways listen on ports below 1024, which the modes `pool` and `host` of gatewayAddresses need.
# In a pod, only root processes receive added capabilities, so gateways run as root with just this one.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
- target: {kind: DaemonSet, name: meshgate-gateway}
  patch: |-
    apiVersion: apps/v1
    kind: DaemonSet
    metadata:
      name: meshgate-gateway
    spec:
      template:
        spec:
          initContainers:
          - name: own
            args: [own, --user=0, /run/meshgate, /var/lib/meshgate]
          containers:
          - name: meshgate
            securityContext:
              runAsNonRoot: false
              runAsUser: 0
              runAsGroup: 0
# Appended, so that the capabilities of other components are kept.
- target: {kind: DaemonSet, name: meshgate-gateway}
  patch: |-
    - {op: add, path: /spec/template/spec/containers/0/securityContext/capabilities/add/-, value: NET_BIND_SERVICE}
