# Leaves out the GatewayClass, for a cluster without the Gateway API CRDs.
#   components: [components/ingress-only]
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
- target: {kind: GatewayClass, name: meshgate}
  patch: |-
    $patch: delete
    apiVersion: gateway.networking.k8s.io/v1
    kind: GatewayClass
    metadata:
      name: meshgate
