apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata:
  name: meshgate
spec:
  controllerName: meshgate.dev/gateway-controller
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: meshgate
  labels:
    # The namespace whose AuthorizationPolicies may target the class, while it has no parameters.
    meshgate.dev/policy-namespace: meshgate-system
spec:
  controller: meshgate.dev/ingress-controller
