# The HTTPRoute that cert-manager creates for an HTTP-01 challenge.
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: cm-acme-http-solver-$name}
spec:
  parentRefs: [{kind: Gateway, name: web, sectionName: http}]
  hostnames: [$name.test]
  rules:
  - matches: [{path: {type: Exact, value: /.well-known/acme-challenge/$token}}]
    backendRefs: [{kind: Service, name: cm-acme-http-solver-$name, port: 8089, weight: 1}]
