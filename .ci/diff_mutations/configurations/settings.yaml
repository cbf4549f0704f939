# The settings of a RoutePolicy.
exact-redirect:
  uses: routes
  objects:
    RoutePolicy/policy:
      targetRefs: [{kind: HTTPRoute, name: app, sectionName: exact}]
      redirect: {to: "https://partner.test/in", keepQuery: false, statusCode: 307}
      successHeaders: [{name: x-moved, value: away}]
  requests:
    - url: [/, /old, "/old?token=x"]

anchored-regexes:
  uses: policy
  objects:
    RoutePolicy/policy:
      rewrite: {regex: "^/item/([0-9]+)$", to: "/show/$1?full=1", keepQuery: false}
      redirect: {regex: "^/(de|fr)$", to: /$1/home, keepQuery: false}
  requests:
    - url: [/item/12, "/item/12?token=x", /item/12/more, /shop/item/12, /fr, "/fr?token=x", /fresh, /shop/de]

messages:
  uses: policy
  objects:
    RoutePolicy/policy:
      requestHeaders: {set: [{name: x-site, value: shop}, {name: x-from, template: $http_x_in}], remove: [x-debug]}
      responseHeaders: {set: [{name: x-tag, value: edge}, {name: x-query, template: $arg_q}], remove: [x-internal]}
      successHeaders: [{name: x-fine, value: sure}, {name: x-cookie, template: $cookie_c}]
      responseBody: {replace: [{text: old, with: new}], onlyFirst: true, types: [text/css]}
      requestBuffering: true
      underscoresInHeaders: true
      refuseTrace: true
      maxHeadSize: 100Ki
  requests:
    - {url: "/?q=1", headers: [{x-debug: one, x-in: two, cookie: c=3}, {mock-status: 404}, {mock-type: text/css}, {a: <padding>, b: <padding>}]}
    - {method: TRACE}
    - {headers: {x-meta_name: one, x_debug: two}}
    - {method: POST, body_size: 5, chunked: true}

gateway-defaults:
  uses: routes
  objects:
    RoutePolicy/gateway:
      targetRefs: [{kind: Gateway, name: edge}]
      https: {redirect: WithListener, redirectStatusCode: 301, strictTransportSecurity: max-age=60}
      defaultMaxBodySize: 10
      backend: {protocol: HTTP1}
  requests:
    - {url: ["http://a.test/", "https://a.test/", "http://c.test/"], method: POST, body_size: [5, 11]}

compression:
  uses: policy
  objects:
    RoutePolicy/policy: {compression: {enabled: true, codings: [gzip, zstd], minSize: 100, types: [text/css]}}
  requests:
    - headers:
        - {accept-encoding: "gzip, br, zstd", mock-type: text/css, mock-repeat: 10}
        - {accept-encoding: zstd, mock-type: text/css, mock-repeat: 200}
        - {accept-encoding: gzip, mock-repeat: 200}

direct-response:
  uses: policy
  objects:
    RoutePolicy/policy:
      directResponse: {status: 200, body: closed, contentType: text/html, headers: [{name: x-why, value: repairs}]}
      responseHeaders: {set: [{name: x-tag, value: edge}, {name: x-query, template: $arg_q}]}
      responseBody: {replace: [{text: closed, with: shut}]}
      addresses: {deny: [127.0.0.2/31]}
      errorPages: [{codes: [403], bodies: [{body: keep out}]}]
      refuseTrace: true
      maxHeadSize: 100Ki
  requests:
    - {url: "/?q=1", method: [GET, TRACE], source: [127.0.0.1, 127.0.0.3]}
    - {headers: {a: <padding>, b: <padding>}}

error-pages:
  uses: routes
  objects:
    RoutePolicy/gateway:
      targetRefs: [{kind: Gateway, name: edge}]
      responseHeaders: {set: [{name: x-tag, value: edge}]}
      errorPages:
        - {codes: [404], bodies: [{body: gone, contentType: text/html}, {body: "{}", contentType: application/json}]}
        - {codes: [502-503], interceptBackend: true, backendRef: {group: "", kind: Service, name: app2, namespace: default, port: 80}}
    RoutePolicy/route:
      targetRefs: [{kind: HTTPRoute, name: app}]
      hideErrors: {codes: [409], interceptBackend: true}
  requests:
    - url: [/, "http://b.test/", "http://c.test/"]
      headers: [{accept: application/json}, {mock-status: 404}, {mock-status: 409}, {mock-status: 503}]

retries:
  uses: policy
  objects:
    RoutePolicy/policy: {retry: {attempts: 2, codes: [503], backoff: 1ms}, backend: {unverifiedTLS: true}}
  requests:
    - headers: [{}, {mock-status: 503}]

request-timeout:
  uses: policy
  objects: {RoutePolicy/policy: {timeouts: {request: 200ms, send: 5s}}}
  requests: &slow [{headers: {mock-delay: "0.6"}}]

backend-timeout:
  uses: policy
  objects: {RoutePolicy/policy: {timeouts: {backendRequest: 200ms}}}
  requests: *slow

idle-timeout:
  uses: policy
  objects: {RoutePolicy/policy: {timeouts: {idle: 200ms}}}
  requests: *slow

balancing:
  uses: pool
  objects:
    RoutePolicy/policy:
      backend:
        loadBalancing: {type: ConsistentHash, hashKey: {type: Header, name: user}}
        ejection: {consecutiveFailures: 1, duration: 1m, maxPercent: 100}
        maxRequestsPerEndpoint: 5
        slowStart: 1s
  requests:
    - headers: [{user: a}, {user: b}, {user: c}, {user: d}, {user: e}, {user: f}, {user: a, mock-status: 503}, {user: a, mock-status: 503}, {user: a}]

standby:
  uses: policy
  objects:
    Service/empty: {ports: [{port: 80}]}
    HTTPRoute/app:
      rules:
        - filters: [{type: ExtensionRef, extensionRef: {group: meshgate.dev, kind: RoutePolicy, name: policy}}]
          backendRefs: [{name: empty, port: 80}, {name: app, port: 80, weight: 0}, {name: app2, port: 80, weight: 0}]
    RoutePolicy/policy: {backend: {standby: [{kind: Service, name: app, namespace: default}]}}
  requests:
    - url: /

health-checks:
  uses: policy
  objects:
    RoutePolicy/policy:
      backend:
        healthCheck: {enabled: true, path: /healthy, host: probe.test, interval: 1s, timeout: 1s, statuses: [200], healthyThreshold: 1, unhealthyThreshold: 1}
  requests:
    - {calls: 2}
    - {url: /later}

sessions:
  uses: gateway
  objects:
    HTTPRoute/app:
      parentRefs: [{name: edge}]
      rules:
        - sessionPersistence: {type: Cookie, sessionName: sticky, absoluteTimeout: 1h, cookieConfig: {lifetimeType: Permanent}}
          backendRefs: [{name: app, port: 80}]
    RoutePolicy/policy:
      targetRefs: [{kind: HTTPRoute, name: app}]
      sessionCookie: {domain: a.test, path: /shop, sameSite: Strict, secure: true, expires: true}
  requests:
    - url: [/, "https://a.test/"]
