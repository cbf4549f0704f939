apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: meshgate}
spec: {controllerName: meshgate.dev/gateway-controller}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: web, namespace: shop}
spec: {gatewayClassName: meshgate, listeners: [{name: http, port: 18080, protocol: HTTP}]}
---
apiVersion: meshgate.dev/v1alpha1
kind: RoutePolicy
metadata: {name: web, namespace: shop}
spec:
  targetRefs: [{kind: Gateway, name: web}]
  responseHeaders: {set: [{name: x-policy, value: gateway}]}
---
apiVersion: v1
kind: Service
metadata: {name: cart, namespace: shop}
spec: {ports: [{port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: cart, namespace: shop, labels: {kubernetes.io/service-name: cart}}
addressType: IPv4
ports: [{port: 18081}]
endpoints:
- {addresses: [127.188.9.1], nodeName: n188}
- {addresses: [127.188.9.2], nodeName: n188}
- {addresses: [127.188.9.3], nodeName: n188}
---
apiVersion: v1
kind: Service
metadata: {name: provider, namespace: shop}
spec: {ports: [{port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: provider, namespace: shop, labels: {kubernetes.io/service-name: provider}}
addressType: IPv4
ports: [{port: 18081}]
endpoints:
- {addresses: [127.188.9.9], nodeName: n188}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: sticky, namespace: shop}
spec:
  parentRefs: [{name: web}]
  rules:
  - matches: [{path: {value: /sticky}}]
    backendRefs: [{name: cart, port: 80}]
    sessionPersistence: {type: Cookie}
---
apiVersion: v1
kind: Secret
metadata: {name: users, namespace: shop}
stringData: {auth: 'ada:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: password, namespace: shop}
spec:
  parentRefs: [{name: web}]
  rules:
  - matches: [{path: {value: /password}}]
    backendRefs: [{name: cart, port: 80}]
---
apiVersion: meshgate.dev/v1alpha1
kind: RoutePolicy
metadata: {name: password, namespace: shop}
spec:
  targetRefs: [{kind: HTTPRoute, name: password}]
  basicAuth: {secretRef: {name: users}}
---
apiVersion: v1
kind: Secret
metadata: {name: client, namespace: shop}
stringData: {client-secret: the-client-secret}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: login, namespace: shop}
spec:
  parentRefs: [{name: web}]
  rules:
  - matches: [{path: {value: /login}}]
    backendRefs: [{name: cart, port: 80}]
---
apiVersion: meshgate.dev/v1alpha1
kind: RoutePolicy
metadata: {name: login, namespace: shop}
spec:
  targetRefs: [{kind: HTTPRoute, name: login}]
  oidc:
    issuer: http://provider.test
    backendRef: {name: provider, port: 80}
    clientID: shop
    clientSecretRef: {name: client}
    claimsToHeaders: [{claim: sub, header: x-user}]
---
apiVersion: v1
kind: Namespace
metadata: {name: vault, labels: {meshgate.dev/mesh: strict}}
---
apiVersion: v1
kind: Pod
metadata: {name: db, namespace: vault, annotations: {meshgate.dev/plain-ports: "9090,8125/udp"}}
spec: {nodeName: n188, containers: [{name: app, readinessProbe: {tcpSocket: {port: 8081}}}]}
status: {phase: Running, podIP: 10.244.0.2, podIPs: [{ip: 10.244.0.2}]}
---
apiVersion: v1
kind: Pod
metadata: {name: plain, namespace: shop}
spec: {nodeName: n188, containers: [{name: app, readinessProbe: {tcpSocket: {port: 8081}}}]}
status: {phase: Running, podIP: 10.244.0.4, podIPs: [{ip: 10.244.0.4}]}
