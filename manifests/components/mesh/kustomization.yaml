# Enables the mesh: a pod's connections to a Service that has routes are captured on its node and follow those routes.
#   components: [components/mesh]
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
- path: gateway.yaml
# Appended, so that the capabilities of other components are kept.
- target: {kind: DaemonSet, name: meshgate-gateway}
  patch: |-
    - {op: add, path: /spec/template/spec/containers/0/securityContext/capabilities/add/-, value: NET_ADMIN}
