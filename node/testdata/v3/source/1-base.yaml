apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: meshgate}
spec:
  controllerName: meshgate.dev/gateway-controller
  parametersRef: {group: meshgate.dev, kind: GatewayParameters, name: edge, namespace: shop}
---
apiVersion: meshgate.dev/v1alpha1
kind: GatewayParameters
metadata: {name: edge, namespace: shop}
spec:
  nodeSelector: {matchLabels: {node-restriction.kubernetes.io/edge: "true"}}
  networkPolicy: {namespaceLabels: {team: edge}, podLabels: {app: gateway}}
  trustedProxies: [127.0.0.0/8]
  trustedHops: 2
  accessLogFields: [status, http_x_request_id]
  defaultPolicy: {name: default}
---
apiVersion: meshgate.dev/v1alpha1
kind: RoutePolicy
metadata: {name: default, namespace: shop}
spec:
  refuseTrace: true
  successHeaders: [{name: x-default, template: $host}]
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
- {addresses: [127.185.9.1], nodeName: n185}
- {addresses: [127.185.9.2], nodeName: n185}
- {addresses: [127.185.9.3], nodeName: n185}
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
- {addresses: [127.185.9.9], nodeName: n185}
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
    extraParameters: {audience: till}
    clientSecretRef: {name: client}
    claimsToHeaders: [{claim: sub, header: x-user}]
---
apiVersion: v1
kind: Namespace
metadata: {name: vault, labels: {meshgate.dev/mesh: strict}}
---
apiVersion: v1
kind: Pod
metadata:
  name: db
  namespace: vault
  labels: {app: db}
  annotations: {meshgate.dev/plain-ports: "9090,8125/udp", meshgate.dev/exclude-outbound: "10.20.0.0/16,5432"}
spec: {nodeName: n185, containers: [{name: app, readinessProbe: {tcpSocket: {port: 8081}}}]}
status: {phase: Running, podIP: 10.244.0.2, podIPs: [{ip: 10.244.0.2}]}
---
apiVersion: v1
kind: Pod
metadata: {name: plain, namespace: shop}
spec: {nodeName: n185, containers: [{name: app, readinessProbe: {tcpSocket: {port: 8081}}}]}
status: {phase: Running, podIP: 10.244.0.4, podIPs: [{ip: 10.244.0.4}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: changed, namespace: shop}
spec:
  parentRefs: [{name: web}]
  rules:
  - matches: [{path: {value: /changed}}]
    backendRefs: [{name: cart, port: 80}]
---
apiVersion: meshgate.dev/v1alpha1
kind: RoutePolicy
metadata: {name: changed, namespace: shop}
spec:
  targetRefs: [{kind: HTTPRoute, name: changed}]
  rewrite: {regex: "^/changed/(.*)", to: /v2/$1}
  redirect: {regex: "^/changed/docs/(.*)", to: "https://docs.test/$1", statusCode: 308}
  requestHeaders: {set: [{name: x-client, template: $remote_addr}]}
  responseHeaders: {set: [{name: x-host, template: $host}]}
  responseBody: {replace: [{text: red, with: blue}]}
  sessionCookie: {path: /changed, sameSite: Strict}
  hideErrors: {codes: [502]}
  requestBuffering: true
  maxHeadSize: 128Ki
  corsHandling: IngressNginx
---
apiVersion: v1
kind: Service
metadata: {name: db, namespace: vault, labels: {meshgate.dev/http: enabled}}
spec:
  type: LoadBalancer
  clusterIP: 10.96.0.7
  externalIPs: [203.0.113.1]
  loadBalancerSourceRanges: [10.244.0.0/16]
  selector: {app: db}
  ports: [{name: http, port: 80, targetPort: 8080, nodePort: 30080}]
status: {loadBalancer: {ingress: [{ip: 203.0.113.2}]}}
---
apiVersion: v1
kind: Pod
metadata: {name: agent, namespace: shop}
spec: {nodeName: n185, hostNetwork: true, containers: [{name: app}]}
status: {phase: Running, podIP: 192.0.2.10, podIPs: [{ip: 192.0.2.10}]}
