# An Ingress and a Gateway whose Secrets do not exist yet, and which redirect HTTP to HTTPS. Their hostnames belong to
# two Services that `conformance/acme` points at their addresses, so that the cluster's DNS resolves them.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: web
  annotations: {cert-manager.io/issuer: ingress}
spec:
  ingressClassName: meshgate
  tls: [{hosts: [ingress.meshgate-acme.svc.cluster.local], secretName: ingress-tls}]
  rules:
  - host: ingress.meshgate-acme.svc.cluster.local
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata:
  name: web
  annotations: {cert-manager.io/issuer: gateway}
spec:
  gatewayClassName: meshgate
  listeners:
  - {name: http, port: 80, protocol: HTTP}
  - name: https
    port: 443
    protocol: HTTPS
    hostname: gateway.meshgate-acme.svc.cluster.local
    tls: {certificateRefs: [{name: gateway-tls}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: to-https}
spec:
  parentRefs: [{name: web, sectionName: http}]
  rules:
  - filters: [{type: RequestRedirect, requestRedirect: {scheme: https, statusCode: 301}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: web}
spec:
  parentRefs: [{name: web, sectionName: https}]
  rules: [{backendRefs: [{name: web, port: 80}]}]
