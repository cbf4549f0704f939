# Raises each node's net.core.rmem_max and wmem_max to the 4 MiB that the tunnel asks for. It never lowers them.
#   components: [components/socket-buffers]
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
          - name: socket-buffers
            image: meshgate
            args: [raise-socket-buffers]
            securityContext:
              runAsUser: 0
              # /proc/sys is read-only in any other container.
              privileged: true
              readOnlyRootFilesystem: true
            resources:
              requests: {cpu: 100m, memory: 256Mi}
              limits: {memory: 1Gi}
# Use the gateway's image, even if an overlay has renamed it.
replacements:
- source:
    kind: DaemonSet
    name: meshgate-gateway
    fieldPath: spec.template.spec.containers.[name=meshgate].image
  targets:
  - select: {kind: DaemonSet, name: meshgate-gateway}
    fieldPaths:
    - spec.template.spec.initContainers.[name=socket-buffers].image
