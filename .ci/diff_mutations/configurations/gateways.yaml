# Gateways, their parameters, and TLS.
listeners:
  uses: routes
  objects:
    Gateway/edge:
      allowedListeners: {namespaces: {from: Same}}
      listeners:
        - {name: http, port: 80, protocol: HTTP, hostname: a.test, allowedRoutes: {namespaces: {from: Same}, kinds: [{kind: HTTPRoute}]}}
        - {name: https, port: 443, protocol: HTTPS, tls: {mode: Terminate, certificateRefs: [{name: server}], options: {meshgate.dev/min-tls-version: "1.3"}}}
    ListenerSet/more: {parentRef: {name: edge}, listeners: [{name: more, port: 8080, protocol: HTTP}]}
    HTTPRoute/app2: {parentRefs: [{kind: ListenerSet, name: more}]}
  requests:
    - url: [/, "http://b.test/api", "http://b.test:8080/api", "http://a.test:81/"]
    - {url: ["https://a.test/", "https://c.test/"], max_tls: [TLSv1_2, TLSv1_3]}

streams:
  uses: gateway
  objects:
    Gateway/edge: {listeners: [{name: tcp, port: 5000, protocol: TCP}, {name: tls, port: 443, protocol: TLS, tls: {mode: Passthrough}}]}
    TCPRoute/app: {parentRefs: [{name: edge}], rules: [{backendRefs: [{name: app, port: 80}]}]}
    TLSRoute/app: {parentRefs: [{name: edge}], hostnames: [a.test], rules: [{backendRefs: [{name: app2, port: 80}]}]}
    RoutePolicy/policy: {targetRefs: [{kind: TCPRoute, name: app}], addresses: {deny: [127.0.0.2/31]}}
    AuthorizationPolicy/allow: {targetRefs: [{kind: Gateway, name: edge}], rules: [{networkAttributes: {clientAddresses: [127.0.0.0/30]}}]}
  requests:
    - {url: ["http://a.test:5000/", "https://a.test/", "https://b.test/"], source: [127.0.0.1, 127.0.0.3, 127.0.0.5]}

client-certificates:
  uses: routes
  objects:
    ClusterTrustBundle/clients: {trustBundle: <ca.crt>}
    GatewayParameters/own: {forwardClientCertificate: Leaf}
    Gateway/edge:
      infrastructure: &own {parametersRef: {group: meshgate.dev, kind: GatewayParameters, name: own}}
      tls:
        frontend:
          default: {validation: {caCertificateRefs: [{group: "", kind: ConfigMap, name: ca2}]}}
          perPort: [{port: 443, tls: {validation: {mode: AllowValidOnly, caCertificateRefs: [{group: certificates.k8s.io, kind: ClusterTrustBundle, name: clients}]}}}]
  requests:
    - {url: "https://a.test/", certificate: [null, client, client2]}

backend-tls:
  uses: routes
  objects:
    ClusterTrustBundle/pods: {trustBundle: <ca.crt>}
    Gateway/edge: {tls: {backend: {clientCertificateRef: {name: server}}}}
    BackendTLSPolicy/app:
      targetRefs: [{group: "", kind: Service, name: app, sectionName: p80}]
      validation:
        hostname: pod.test
        subjectAltNames: [{type: Hostname, hostname: id.test}]
        caCertificateRefs: [{group: certificates.k8s.io, kind: ClusterTrustBundle, name: pods}]
  requests:
    - url: [/, "http://b.test/api"]

parameters:
  uses: routes
  objects:
    Gateway/edge: {infrastructure: *own}
    GatewayParameters/own:
      allowHiddenDotSegments: true
      defaultPolicy: {name: default}
      generateRequestID: true
      headerRegexMatch: Full
      preserveHeaderCase: true
      proxyProtocol: {mode: Required, from: [127.0.0.4/31]}
      timeouts: {idle: 10s, requestHeaders: 10s}
      trustedHops: 2
      trustedProxies: [127.0.0.2/31]
    RoutePolicy/default: {addresses: {deny: [192.0.2.0/24]}}
    HTTPRoute/app2:
      rules: [{matches: [{headers: [{type: RegularExpression, name: x-v, value: beta}]}], filters: [{type: RequestRedirect, requestRedirect: {hostname: a.test}}]}]
  requests:
    - url: [/, /a%2F..%2Fb, "http://b.test/"]
      source: [127.0.0.1, 127.0.0.3]
      headers: [{X-V: betas}, {x-v: beta, x-forwarded-for: "192.0.2.1, 198.51.100.1"}, {x-v: beta, x-forwarded-proto: https}]
    - {source: 127.0.0.5, proxied: [null, 192.0.2.1, 198.51.100.1]}

outside-backends:
  uses: routes
  objects:
    GatewayClass/meshgate: {parametersRef: {group: meshgate.dev, kind: GatewayParameters, name: class, namespace: default}}
    GatewayParameters/class:
      externalBackends: {enabled: true, allowedRanges: [127.0.2.0/31]}
      networkPolicy: {namespaceLabels: {zone: edge}, podLabels: {app: proxy}}
    NetworkPolicy/app:
      podSelector: {}
      ingress: [{from: [{namespaceSelector: {matchLabels: {zone: edge}}, podSelector: {matchLabels: {app: proxy}}}]}]
    Service/outside: {type: ExternalName, externalName: 127.0.2.1, ports: [{port: 8000}]}
    HTTPRoute/app2: {rules: [{backendRefs: [{name: outside, port: 8000}]}]}
  requests:
    - url: [/, "http://b.test/"]
