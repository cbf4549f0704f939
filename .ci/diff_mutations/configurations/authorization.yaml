# AuthorizationPolicies.
gateway-deny:
  uses: routes
  objects:
    AuthorizationPolicy/policy:
      annotations: {meshgate.dev/audit: false}
      action: DENY
      targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: edge}]
      rules:
        - networkAttributes: {ports: [80]}
          httpAttributes: {methods: [POST], paths: [{type: PathPrefix, value: /admin}], notPaths: [{type: Exact, value: /admin/open}]}
  requests:
    - {url: [/, /admin, /admin/open, /admin/open/more, /ADMIN, "https://a.test/admin", "http://c.test/admin"], method: [GET, POST]}

gateway-allow:
  uses: routes
  objects:
    AuthorizationPolicy/policy:
      targetRefs: [{kind: Gateway, name: edge}]
      rules:
        - networkAttributes: {notPorts: [443]}
          httpAttributes:
            notMethods: [PUT]
            headers: [{name: x-a, value: one}, {name: x-b, present: true}]
            notHeaders: [{name: x-c, value: one}, {name: x-d, present: true}]
    RoutePolicy/behind: &behind {targetRefs: [{kind: HTTPRoute, name: app}], rewrite: {to: /new}}
  requests:
    - {headers: [{x-a: one}, {x-b: one}, {x-a: one, x-b: one, x-c: one}, {x-a: one, x-b: one, x-d: one}]}
    - {url: [/, "https://a.test/"], method: [GET, PUT], headers: {x-a: one, x-b: one}}

pods-behind-gateway:
  uses: routes
  objects:
    Pod/app: {labels: {app: web, tier: front}}
    AuthorizationPolicy/allow:
      targetRefs: [{group: "", kind: Pod, selector: {matchLabels: {app: web}, matchExpressions: [{key: tier, operator: In, values: [front]}]}}]
      rules:
        - {sources: [{type: Gateway, gateway: {name: edge, namespace: default}}], httpAttributes: {paths: [{value: /a}]}}
        - {sources: [{type: Gateway, gateway: {name: edge, allNamespaces: true}}], httpAttributes: {paths: [{value: /b}]}}
        - {notSources: [{type: Gateway, gateway: {name: edge, namespace: default}}], httpAttributes: {paths: [{value: /c}]}}
        - {notSources: [{type: Gateway, gateway: {name: edge, allNamespaces: true}}], httpAttributes: {paths: [{value: /d}]}}
  requests:
    - url: [/, /a, /b, /c, /d]

pods-behind-class:
  uses: ingress
  objects:
    AuthorizationPolicy/deny:
      action: DENY
      targetRefs: [{kind: Pod, selector: {}}]
      rules:
        - {sources: [{type: IngressClass, ingressClass: {name: public}}], networkAttributes: {ports: [8000]}, httpAttributes: {methods: [POST]}}
        - {notSources: [{type: IngressClass, ingressClass: {name: public}}]}
  requests:
    - method: [GET, POST]

hosts-and-addresses:
  uses: routes
  objects:
    AuthorizationPolicy/allow:
      targetRefs: [{kind: Gateway, name: edge}]
      rules:
        - networkAttributes: {clientAddresses: [127.0.0.0/30], notClientAddresses: [127.0.0.2/31]}
        - httpAttributes: {hosts: ["*.b.test"], notHosts: [staff.b.test]}
    AuthorizationPolicy/deny:
      action: DENY
      targetRefs: [{kind: Gateway, name: edge}]
      rules: [{httpAttributes: {hosts: [closed.b.test]}}]
    RoutePolicy/behind: *behind
  requests:
    - url: [/, "http://www.b.test/api", "http://staff.b.test/api", "http://closed.b.test/api"]
      source: [127.0.0.1, 127.0.0.3, 127.0.0.5]

class-deny:
  uses: ingress
  objects:
    AuthorizationPolicy/deny:
      action: DENY
      targetRefs: [{group: networking.k8s.io, kind: IngressClass, name: public}]
      rules:
        - {networkAttributes: {notClientAddresses: [127.0.0.0/30]}, httpAttributes: {paths: [{value: /admin}]}}
        - {httpAttributes: {methods: [PUT]}}
  requests:
    - {url: [/, /admin], method: [GET, PUT], source: [127.0.0.3, 127.0.0.5]}

verified-identity:
  uses: routes
  objects:
    RoutePolicy/tokens:
      targetRefs: [{kind: Gateway, name: edge}]
      jwt: {providers: [{issuer: "https://id.test", jwks: {inline: <jwks>}}], claimsToHeaders: [{claim: role, header: x-role}]}
    AuthorizationPolicy/deny:
      action: DENY
      targetRefs: [{kind: Gateway, name: edge}]
      rules: [{httpAttributes: {notHeaders: [{name: x-role, value: admin}]}}]
    RoutePolicy/behind: *behind
  requests:
    - headers: [{authorization: Bearer <admin>}, {authorization: Bearer <guest>}, {authorization: Bearer <guest>, x-role: admin}]
