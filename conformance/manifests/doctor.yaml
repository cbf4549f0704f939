# A Gateway that needs no pods, with the value PLANTED wherever a credential can be.
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: web}
spec:
  gatewayClassName: meshgate
  listeners:
  - {name: http, port: 80, protocol: HTTP}
  - name: https
    port: 443
    protocol: HTTPS
    tls: {certificateRefs: [{name: web}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: web
  annotations: {example.com/webhook: "https://user:PLANTED@hooks.test/?key=PLANTED"}
spec:
  parentRefs: [{name: web}]
  rules:
  - filters: [{type: RequestRedirect, requestRedirect: {hostname: elsewhere.test}}]
  - matches: [{headers: [{name: x-key, value: PLANTED}], queryParams: [{name: key, value: PLANTED}]}]
    filters:
    - {type: ResponseHeaderModifier, responseHeaderModifier: {set: [{name: x-key, value: PLANTED}]}}
    - {type: RequestRedirect, requestRedirect: {hostname: elsewhere.test}}
---
apiVersion: v1
kind: Secret
metadata: {name: password}
stringData: {password: PLANTED}
