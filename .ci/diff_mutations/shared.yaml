# Groups of objects that are not mutated. A configuration's own object overrides fields of one with the same name.
always:
  GatewayClass/meshgate: {controllerName: meshgate.dev/gateway-controller}
  Pod/app: {nodeName: node-1, status: {phase: Running, podIP: 127.0.1.1, podIPs: [{ip: 127.0.1.1}]}}
  Secret/server: {tls.crt: <server.crt>, tls.key: <server.key>}
  Secret/server2: {tls.crt: <server2.crt>, tls.key: <server2.key>}
  Secret/ca: {ca.crt: <ca.crt>}
  Secret/ca2: {ca.crt: <ca2.crt>}
  ConfigMap/ca: {ca.crt: <ca.crt>}
  ConfigMap/ca2: {ca.crt: <ca2.crt>}
  Secret/users: {auth: "ann:<hash>"}
  Secret/users2: {auth: "bob:<hash>"}
  Secret/keys: {robot: first-key, crawler: second-key}
  Secret/keys2: {other: first-key}
  Secret/login: {client-id: shop, client-id2: store, client-secret: one, next: two}
  Secret/login2: {client-id: mall, client-secret: three, next: four}

gateway: &gateway
  Gateway/edge:
    gatewayClassName: meshgate
    listeners:
      - {name: http, port: 80, protocol: HTTP}
      - {name: https, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: server}]}}

routes:
  <<: *gateway
  HTTPRoute/app:
    labels: {tier: web, team: red}
    parentRefs: [{name: edge}]
    hostnames: [a.test]
    rules:
      - {name: main, backendRefs: [{name: app, port: 80}]}
      - {name: exact, matches: [{path: {type: Exact, value: /old}}], backendRefs: [{name: app, port: 80}]}
  HTTPRoute/app2:
    labels: {tier: web}
    parentRefs: [{name: edge}]
    hostnames: [b.test, "*.b.test"]
    rules: [{matches: [{path: {value: /api}}], backendRefs: [{name: app2, port: 80}]}]

# A route that names the RoutePolicy `policy`.
policy:
  <<: *gateway
  HTTPRoute/app:
    parentRefs: [{name: edge}]
    hostnames: [a.test, www.a.test]
    rules:
      - filters: &policy [{type: ExtensionRef, extensionRef: {group: meshgate.dev, kind: RoutePolicy, name: policy}}]
        backendRefs: [{name: app, port: 80}]

pool:
  <<: *gateway
  HTTPRoute/app: {parentRefs: [{name: edge}], rules: [{filters: *policy, backendRefs: [{name: pool, port: 80}]}]}

# A class with one Ingress.
ingress:
  IngressClass/public:
    controller: meshgate.dev/ingress-controller
    parameters: {apiGroup: meshgate.dev, kind: GatewayParameters, name: class, namespace: default, scope: Namespace}
  GatewayParameters/class: {ingress: {configMap: {name: controller}}}
  ConfigMap/controller: {ssl-redirect: false}
  ConfigMap/headers: {x-listed: one}
  Service/other/app: {ports: [{port: 80}]}
  Ingress/app:
    ingressClassName: public
    tls: [{hosts: [a.test], secretName: server}]
    rules: [{host: a.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: app, port: {number: 80}}}}]}}]
