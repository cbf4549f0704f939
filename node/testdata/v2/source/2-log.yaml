apiVersion: v1
kind: Secret
metadata: {name: keys, namespace: shop}
stringData: {till: the-api-key}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: key, namespace: shop}
spec:
  parentRefs: [{name: web}]
  rules:
  - matches: [{path: {value: /key}}]
    backendRefs: [{name: cart, port: 80}]
---
apiVersion: meshgate.dev/v1alpha1
kind: RoutePolicy
metadata: {name: key, namespace: shop}
spec:
  targetRefs: [{kind: HTTPRoute, name: key}]
  apiKeys: {secretRefs: [{name: keys}], clientHeader: x-user}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: token, namespace: shop}
spec:
  parentRefs: [{name: web}]
  rules:
  - matches: [{path: {value: /token}}]
    backendRefs: [{name: cart, port: 80}]
---
apiVersion: meshgate.dev/v1alpha1
kind: RoutePolicy
metadata: {name: token, namespace: shop}
spec:
  targetRefs: [{kind: HTTPRoute, name: token}]
  jwt:
    providers: [{issuer: 'http://provider.test', audiences: [shop], backendRef: {name: provider, port: 80}}]
    claimsToHeaders: [{claim: sub, header: x-user}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: office, namespace: shop}
spec:
  parentRefs: [{name: web}]
  rules:
  - matches: [{path: {value: /office}}]
    backendRefs: [{name: cart, port: 80}]
---
apiVersion: meshgate.dev/v1alpha1
kind: RoutePolicy
metadata: {name: office, namespace: shop}
spec:
  targetRefs: [{kind: HTTPRoute, name: office}]
  addresses: {allow: [192.0.2.0/24]}
  errorPages: [{codes: [403], bodies: [{body: staff only}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: limited, namespace: shop}
spec:
  parentRefs: [{name: web}]
  rules:
  - matches: [{path: {value: /limited}}]
    backendRefs: [{name: cart, port: 80}]
---
apiVersion: meshgate.dev/v1alpha1
kind: RoutePolicy
metadata: {name: limited, namespace: shop}
spec:
  targetRefs: [{kind: HTTPRoute, name: limited}]
  rateLimits: [{requests: 1, per: 24h, scope: Peer}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: closed, namespace: shop}
spec:
  parentRefs: [{name: web}]
  rules:
  - matches: [{path: {value: /closed}}]
    backendRefs: [{name: cart, port: 80}]
---
apiVersion: meshgate.dev/v1alpha1
kind: RoutePolicy
metadata: {name: closed, namespace: shop}
spec:
  targetRefs: [{kind: HTTPRoute, name: closed}]
  directResponse: {status: 503, body: back soon}
---
apiVersion: v1
kind: Namespace
metadata: {name: blog, labels: {meshgate.dev/mesh: permissive}}
---
apiVersion: v1
kind: Pod
metadata: {name: web, namespace: blog}
spec: {nodeName: n188, containers: [{name: app, readinessProbe: {tcpSocket: {port: 8081}}}]}
status: {phase: Running, podIP: 10.244.0.3, podIPs: [{ip: 10.244.0.3}]}
