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
spec: {nodeName: n185, containers: [{name: app, readinessProbe: {tcpSocket: {port: 8081}}}]}
status: {phase: Running, podIP: 10.244.0.3, podIPs: [{ip: 10.244.0.3}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: staff, namespace: shop, labels: {access: staff}}
spec:
  parentRefs: [{name: web}]
  rules:
  - matches: [{path: {value: /staff}}]
    backendRefs: [{name: cart, port: 80}]
---
apiVersion: meshgate.dev/v1alpha1
kind: RoutePolicy
metadata: {name: staff, namespace: shop}
spec:
  targetSelectors: [{kind: HTTPRoute, matchLabels: {access: staff}}]
  anyOf: [addresses, basicAuth]
  addresses: {allow: [192.0.2.0/24]}
  basicAuth: {secretRef: {name: users}, userHeader: x-user}
  exemptions: [{paths: [{value: /staff/health}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: admins, namespace: shop}
spec:
  parentRefs: [{name: web}]
  rules:
  - matches: [{path: {value: /admins}}]
    backendRefs: [{name: cart, port: 80}]
---
apiVersion: meshgate.dev/v1alpha1
kind: RoutePolicy
metadata: {name: admins, namespace: shop}
spec:
  targetRefs: [{kind: HTTPRoute, name: admins}]
  jwt:
    providers: [{issuer: 'http://provider.test', audiences: [shop], backendRef: {name: provider, port: 80}}]
    require: [{claim: sub, prefixes: [admin-]}]
---
apiVersion: meshgate.dev/v1alpha1
kind: AuthorizationPolicy
metadata: {name: deny, namespace: shop}
spec:
  action: DENY
  targetRefs: [{kind: Gateway, name: web}]
  rules:
  - networkAttributes: {ports: [18080]}
    httpAttributes: {paths: [{value: /sticky/admin}], notPaths: [{value: /sticky/admin/health}]}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: meshgate, annotations: {meshgate.dev/also-serves: nginx}}
spec:
  controller: meshgate.dev/ingress-controller
  parameters: {apiGroup: meshgate.dev, kind: GatewayParameters, name: ingress, namespace: shop, scope: Namespace}
---
apiVersion: meshgate.dev/v1alpha1
kind: GatewayParameters
metadata: {name: ingress, namespace: shop}
spec:
  nodeSelector: {matchLabels: {node-restriction.kubernetes.io/edge: "true"}}
  ingress: {movedHosts: {gateway: web, hosts: [moved.test]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: old
  namespace: shop
  annotations:
    nginx.ingress.kubernetes.io/affinity: cookie
    nginx.ingress.kubernetes.io/session-cookie-expires: "3600"
    nginx.ingress.kubernetes.io/proxy-request-buffering: "off"
spec:
  ingressClassName: meshgate
  rules:
  - host: a.test
    http:
      paths: [{path: /old/, pathType: ImplementationSpecific, backend: {service: {name: cart, port: {number: 80}}}}]
