# Gives each Gateway its own address from a range, served on every node. Copy this folder and set your range here
# and in reconciler.yaml. You must route the range to the nodes yourself (a static route, BGP).
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
components:
- ../low-ports
patches:
- path: reconciler.yaml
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
          # Adds a local route for the range, so that gateways can bind its addresses. The route stays until
          # the node reboots, but nothing responds on an address without a listener.
          - name: route
            image: meshgate
            args: [local-route, 10.97.1.0/24]
            securityContext:
              runAsUser: 0
              allowPrivilegeEscalation: false
              readOnlyRootFilesystem: true
              capabilities:
                drop: [ALL]
                add: [NET_ADMIN]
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
    - spec.template.spec.initContainers.[name=route].image
