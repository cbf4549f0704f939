# HTTPRoutes and GRPCRoutes.
matches:
  uses: gateway
  objects:
    HTTPRoute/app:
      parentRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: edge, namespace: default, sectionName: http, port: 80}]
      hostnames: [a.test, "*.b.test"]
      rules:
        - matches:
            - {path: {type: Exact, value: /one}, method: POST}
            - {path: {type: PathPrefix, value: /two}, headers: [{type: Exact, name: x-v, value: beta}], queryParams: [{type: Exact, name: q, value: fast}]}
            - {path: {type: RegularExpression, value: "/v[0-9]+"}, headers: [{type: RegularExpression, name: x-v, value: ^be.a$}]}
          backendRefs: [{group: "", kind: Service, name: app, namespace: default, port: 80, weight: 1}, {name: app2, port: 81, weight: 0}]
        - backendRefs: [{name: app2, port: 80}]
  requests:
    - {url: [/one, /one/more, "http://www.b.test/one", "http://b.test/one", "https://a.test/one"], method: [GET, POST]}
    - {url: [/two, "/two?q=fast", "/two/more?q=fast", "/two?q=faster", /v12], headers: [{}, {x-v: beta}, {x-v: betas}, {x-v: abeta}]}

filters:
  uses: routes
  objects:
    HTTPRoute/app:
      rules:
        - matches: [{path: {value: /shop}}]
          filters:
            - &request {type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: x-a, value: one}], add: [{name: x-b, value: two}], remove: [x-c]}}
            - &response {type: ResponseHeaderModifier, responseHeaderModifier: {set: [{name: server, value: edge}], add: [{name: x-tag, value: two}], remove: [x-internal]}}
            - {type: URLRewrite, urlRewrite: {hostname: inner.test, path: {type: ReplacePrefixMatch, replacePrefixMatch: /v1/}}}
          retry: {attempts: 2, codes: [503], backoff: 1ms}
          backendRefs: [{name: app, port: 80, filters: [{type: RequestHeaderModifier, requestHeaderModifier: {add: [{name: x-a, value: last}]}}]}]
  requests:
    - {url: [/shop, /shop/, "/shop/a?b=c"], headers: [{}, {x-a: own, x-b: own, x-c: own}]}
    - {url: /shop, headers: {mock-status: 503}}

redirects:
  uses: routes
  objects:
    HTTPRoute/app:
      rules:
        - filters:
            - *response
            - {type: RequestRedirect, requestRedirect: {scheme: https, hostname: b.test, port: 8443, statusCode: 301, path: {type: ReplaceFullPath, replaceFullPath: /new}}}
  requests:
    - url: [/, "/a?b=c", "https://a.test/"]

mirror-and-timeouts:
  uses: routes
  objects:
    HTTPRoute/app:
      rules:
        - filters:
            - {type: RequestMirror, requestMirror: {backendRef: {name: app2, port: 80}, percent: 100}}
            - {type: URLRewrite, urlRewrite: {path: {type: ReplaceFullPath, replaceFullPath: /new}}}
          timeouts: {request: 1s, backendRequest: 200ms}
          backendRefs: [{name: app, port: 80}]
  requests:
    - {calls: 2, headers: {mock-delay: "0.6"}}

cors:
  uses: routes
  objects:
    HTTPRoute/app:
      rules:
        - filters:
            - type: CORS
              cors: {allowOrigins: ["https://*.b.test"], allowMethods: [PUT], allowHeaders: [x-a], exposeHeaders: [x-tag], allowCredentials: true, maxAge: 60}
            - type: ExternalAuth
              externalAuth: {protocol: HTTP, backendRef: {name: auth, port: 80}, forwardBody: {maxSize: 10}, http: {path: /check, allowedHeaders: [origin], allowedResponseHeaders: [x-user]}}
          backendRefs: [{name: app, port: 80}]
    RoutePolicy/policy: {targetRefs: [{kind: HTTPRoute, name: app}], corsHandling: IngressNginx}
  requests:
    - method: [GET, OPTIONS]
      headers:
        - {origin: "https://www.b.test", access-control-request-method: PUT, access-control-request-headers: x-a}
        - {origin: "https://www.b.test", authorization: good}
        - {origin: "https://deep.www.b.test", authorization: good}
    - {method: POST, body_size: 11, headers: {authorization: good}}

grpc:
  uses: gateway
  objects:
    GRPCRoute/app:
      parentRefs: [{name: edge}]
      hostnames: [a.test]
      rules:
        - matches:
            - {method: {type: Exact, service: shop.Cart, method: Add}, headers: [{type: Exact, name: x-v, value: beta}]}
            - {method: {type: RegularExpression, service: "shop.Stock[0-9]"}}
          filters: [*request, *response]
          backendRefs: [{name: app, port: 80}]
        - backendRefs: [{name: app2, port: 80}]
  requests:
    - url: [/shop.Cart/Add, /shop.Cart/AddAll, /shopxCart/Add, /shop.Stock1/Get, "http://b.test/shop.Cart/Add"]
      method: POST
      headers: [{content-type: application/grpc, te: trailers}, {content-type: application/grpc, te: trailers, x-v: beta, x-c: own}]
