# Specs of RoutePolicies. The reader and the CRD's schema are both tested with them.

# With `variants`, sets every field.
complete:
  targetRefs:
  - {kind: HTTPRoute, name: cart, sectionName: health}
  - {group: networking.k8s.io, kind: Ingress, name: blog}
  addresses: {allow: [10.0.0.0/8, "fd00::/8"], deny: [10.1.2.3]}
  maxBodySize: 10Mi
  basicAuth: {secretRef: {name: users, namespace: vault}, realm: Staff}
  apiKeys:
    secretRefs: [{name: keys, namespace: vault}]
    from: [{header: X-Key, prefix: "Key "}, {cookie: key}, {query: api_key}]
    clientHeader: X-Client
  jwt:
    providers:
    - issuer: https://one.example
      audiences: [shop]
      jwks: {url: "https://one.example/keys?v=2"}
      backendRef: {group: "", kind: Service, name: idp, namespace: login, port: 8443}
      caCertificateRefs: [{group: "", kind: Secret, name: ca}]
    - issuer: two
      jwks: {inline: '{"keys": [{"kty": "OKP", "crv": "Ed25519", "x": "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc"}]}'}
    - issuer: http://idp.login.svc.cluster.local:8080/realms/shop
    from: [{header: X-Token, prefix: "Token "}, {cookie: token}, {query: token}]
    optional: true
    forwardToken: false
    require: [{claim: groups, values: [admin]}, {claim: email}]
    claimsToHeaders: [{claim: sub, header: X-User}]
  oidc:
    issuer: https://one.example
    backendRef: {group: gateway.networking.x-k8s.io, kind: XBackend, name: idp, namespace: login}
    caCertificateRefs: [{group: "", kind: ConfigMap, name: ca}]
    clientID: shop
    clientSecretRef: {name: client, namespace: vault, key: secret}
    scopes: [groups]
    callbackPath: /login/done
    logoutPath: /logout
    afterLogoutPath: /goodbye?from=logout
    cookieDomain: .shop.example
    sessionLifetime: 8h
    forwardAccessToken: true
    require: [{claim: groups, values: [staff]}]
    claimsToHeaders: [{claim: email, header: X-Email}]
  rateLimits:
  - {name: users, requests: 600, per: 1m, burst: 20, key: {type: Claim, name: sub}, perRoute: true, scope: Peer, mode: Count}
  - {requests: 5}
  directResponse: {status: 503, contentType: text/html, body: <h1>Closed</h1>, headers: [{name: Retry-After, value: "60"}]}
  compression: {enabled: true, codings: [br, gzip], minSize: 2Ki, types: [text/html]}
  errorPages:
  - {codes: [404, 500-599], interceptBackend: true, bodies: [{contentType: application/json, body: "{}"}]}
  - {codes: [403], backendRef: {group: "", kind: Service, name: pages, namespace: edge, port: 80}}
  requestBuffering: true
  timeouts: {request: 30s, backendRequest: 10s, idle: 1m, send: 2m}
  sessionCookie: {path: /cart, domain: shop.example, sameSite: Omit, secure: true, expires: true}
  retry: {attempts: 2, codes: [503], backoff: 100ms}
  responseHeaders: {set: [{name: X-Frame-Options, value: DENY}], remove: [Server]}
  backend:
    loadBalancing: {type: ConsistentHash, hashKey: {type: Cookie, name: cart-id}}
    slowStart: 30s
    healthCheck:
      {enabled: true, path: /healthz, host: cart, statuses: [200, 300-399], interval: 10s, timeout: 3s, unhealthyThreshold: 3, healthyThreshold: 2}
    ejection: {consecutiveFailures: 4, duration: 20s, maxPercent: 30}
    maxRequestsPerEndpoint: 64

variants:
- rewrite: {regex: "^/old/(.*)", to: "/new/$1?from=$host", keepQuery: false}
  redirect: {regex: "^/docs/(.*)", to: "https://docs.example/$1", keepQuery: true, statusCode: 301}
  requestHeaders: {set: [{name: X-Client, template: $remote_addr}, {name: Host, value: "web:8080"}], remove: [X-Debug]}
  responseHeaders: {set: [{name: X-Host, template: $host}]}
  successHeaders: [{name: Cache-Control, value: public}, {name: X-Uri, template: $uri}]
  responseBody: {replace: [{text: a, with: b}], onlyFirst: true, types: [text/css]}
  maxHeadSize: 128Ki
  refuseTrace: true
  maxConcurrentRequests: 20
  underscoresInHeaders: true
  https: {redirect: WithListener, redirectStatusCode: 301, strictTransportSecurity: max-age=60; includeSubDomains}
  defaultMaxBodySize: 1Mi
  rateLimitResponse: {statusCode: 503, headers: false}
  accessLog: false
  hideErrors: {codes: [403, "502-504"], interceptBackend: true}
  corsHandling: IngressNginx
  backend:
    unverifiedTLS: true
    protocol: HTTP2
    loadBalancing: {type: ConsistentHash, hashKey: {type: URI}}
    standby: [{name: spare}, {kind: XBackend, name: west, namespace: edge}]
- targetSelectors:
  - {kind: HTTPRoute, matchLabels: {access: staff}, matchExpressions: [{key: tier, operator: NotIn, values: [public]}]}
  exemptions: [{hosts: ["*.shop.example"], methods: [GET], paths: [{type: Exact, value: /healthz}, {value: /static}]}]
  anyOf: [basicAuth, jwt, externalAuth]
  basicAuth: {secretRef: {name: users, key: passwords}, userHeader: X-User}
  jwt:
    providers: [{issuer: "https://one.example"}]
    require: [{claim: sub, prefixes: ["repo:shop/"], suffixes: [":main"]}]
  require: [{claim: email, values: [ann@other.example], prefixes: [admin@], suffixes: ["@shop.example"]}]
  externalAuth:
    backendRef: {group: "", kind: Service, name: checker, namespace: login, port: 80}
    protocol: ForwardAuth
    path: /check?a=1
    host: checker.example
    setHeaders: [{name: X-Method, template: $request_method}, {name: X-Site, value: shop}]
    cookiesOnErrors: false
    responseHeaders: [X-Id-*]
    signInURL: https://one.example/start?rd=$escaped_request_uri
    cache: {ttl: 1m, headers: [Cookie], anyRequest: true}
- externalAuth: {backendRef: {name: checker, port: 80}, protocol: GRPC, requestHeaders: [Cookie], maxBodySize: 4Ki}
  oidc:
    issuer: https://one.example/{tenantid}/v2.0
    clientIDRef: {name: client, namespace: vault, key: id}
    tokenEndpointAuthMethod: client_secret_post
    endpoints: {discovery: "https://one.example/common/.well-known/openid-configuration"}
    extraParameters: {audience: shop}
    cookieDomain: shop.example
    redirectURI: https://login.shop.example/done
    logoutURL: https://one.example/logout?client_id=shop
    idTokenHeader: X-Id-Token
    require: [{claim: tid, values: [ours]}, {claim: email, prefixes: [admin@], suffixes: ["@shop.example"]}]
- oidc:
    issuer: https://one.example
    clientID: shop
    endpoints:
      jwks: https://one.example/keys
      authorization: https://one.example/login
      token: https://one.example/token
      userInfo: https://one.example/user
      endSession: https://one.example/logout
      revocation: https://one.example/revoke

# The field that the reader names, and a spec that the schema rejects too.
invalid:
- [requestHeaders.set.0, {requestHeaders: {set: [{name: X-A, value: a, template: $host}]}}]
- [redirect.statusCode, {redirect: {to: /new, statusCode: 200}}]
- [corsHandling, {corsHandling: nginx}]
- [https.redirect, {https: {redirect: true}}]
- [https.redirectStatusCode, {https: {redirectStatusCode: 200}}]
- [defaultMaxBodySize, {defaultMaxBodySize: 10m}]
- [rateLimitResponse.statusCode, {rateLimitResponse: {statusCode: 200}}]
- [backend.protocol, {backend: {protocol: GRPC}}]
- [exemptions.0, {exemptions: [{}], addresses: {allow: [10.0.0.0/8]}}]
- [exemptions.0.paths, {exemptions: [{paths: []}], addresses: {allow: [10.0.0.0/8]}}]
- [exemptions.0.methods.0, {exemptions: [{methods: [get]}], addresses: {allow: [10.0.0.0/8]}}]
- [require.0.suffixes, {require: [{claim: email, suffixes: []}]}]
- [externalAuth.cache.ttl, {externalAuth: {backendRef: {name: a, port: 80}, cache: {ttl: 2h}}}]
- [targetRefs.0.kind, {targetRefs: [{kind: Service, name: cart}]}]
- [targetRefs.0.group, {targetRefs: [{group: networking.k8s.io, kind: Gateway, name: web}]}]
- [targetRefs.0.sectionName, {targetRefs: [{kind: Ingress, name: blog, sectionName: a}]}]
- [addresses, {addresses: {allow: []}}]
- [addresses.allow.1, {addresses: {allow: [10.0.0.0/8, office]}}]
- [addresses.allow, {addresses: {allow: 10.0.0.0/8}}]
- [maxBodySize, {maxBodySize: 10m}]
- [maxBodySize, {maxBodySize: 0}]
- [maxConcurrentRequests, {maxConcurrentRequests: 0}]
- [maxBodySize, {maxBodySize: -1}]
- [maxBodySize, {maxBodySize: 99999999999999Gi}]
- [basicAuth.secretRef.name, {basicAuth: {}}]
- [basicAuth.realm, {basicAuth: {secretRef: {name: a}, realm: 'a"b'}}]
- [apiKeys.secretRefs, {apiKeys: {secretRefs: []}}]
- [apiKeys.from, {apiKeys: {secretRefs: [{name: a}], from: []}}]
- [apiKeys.from.0, {apiKeys: {secretRefs: [{name: a}], from: [{header: a, cookie: b}]}}]
- [apiKeys.from.0, {apiKeys: {secretRefs: [{name: a}], from: [{query: a, prefix: b}]}}]
- [jwt.providers, {jwt: {}}]
- [jwt.providers.0.issuer, {jwt: {providers: [{issuer: idp}]}}]
- [jwt.providers.1.issuer, {jwt: {providers: [{issuer: "https://a.example"}, {issuer: "https://a.example"}]}}]
- [jwt.providers.0.jwks, {jwt: {providers: [{issuer: a, jwks: {}}]}}]
- [jwt.providers.0.jwks.url, {jwt: {providers: [{issuer: a, jwks: {url: "file:///keys.json"}}]}}]
- [jwt.providers.0.backendRef.port, {jwt: {providers: [{issuer: "https://a.example", backendRef: {name: idp}}]}}]
- [jwt.require.0.values, {jwt: {providers: [{issuer: "https://a.example"}], require: [{claim: groups, values: []}]}}]
- [oidc.clientID, {oidc: {issuer: "https://a.example"}}]
- [oidc.issuer, {oidc: {issuer: "https://a.example?realm=a", clientID: a}}]
- [oidc.issuer, {oidc: {issuer: "https://user@a.example", clientID: a}}]
- [oidc.scopes.0, {oidc: {issuer: "https://a.example", clientID: a, scopes: [openid email]}}]
- [oidc.callbackPath, {oidc: {issuer: "https://a.example", clientID: a, callbackPath: "https://other.example/cb"}}]
- [oidc.callbackPath, {oidc: {issuer: "https://a.example", clientID: a, callbackPath: "/cb?a=1"}}]
- [oidc.callbackPath, {oidc: {issuer: "https://a.example", clientID: a, callbackPath: /, afterLogoutPath: /a}}]
- [oidc.logoutPath, {oidc: {issuer: "https://a.example", clientID: a, logoutPath: /oauth2/callback}}]
- [oidc.afterLogoutPath, {oidc: {issuer: "https://a.example", clientID: a, afterLogoutPath: "https://other.example"}}]
- [oidc.afterLogoutPath, {oidc: {issuer: "https://a.example", clientID: a, afterLogoutPath: //other.example}}]
- [oidc.afterLogoutPath, {oidc: {issuer: "https://a.example", clientID: a, afterLogoutPath: '/\other.example'}}]
- [oidc.afterLogoutPath, {oidc: {issuer: "https://a.example", clientID: a, afterLogoutPath: "/\t/other.example"}}]
- [oidc.cookieDomain, {oidc: {issuer: "https://a.example", clientID: a, cookieDomain: "a.example; Path=/"}}]
- [rateLimits.0.requests, {rateLimits: [{per: 1m}]}]
- [rateLimits.0.requests, {rateLimits: [{requests: 0}]}]
- [rateLimits.0.requests, {rateLimits: [{requests: "10"}]}]
- [rateLimits.0.per, {rateLimits: [{requests: 1, per: 500ms}]}]
- [rateLimits.0.per, {rateLimits: [{requests: 1, per: 25h}]}]
- [rateLimits.0.key.name, {rateLimits: [{requests: 1, key: {type: Header}}]}]
- [rateLimits.0.key.name, {rateLimits: [{requests: 1, key: {name: X-User}}]}]
- [rateLimits.0.scope, {rateLimits: [{requests: 1, scope: Global}]}]
- [directResponse.status, {directResponse: {status: 101}}]
- [directResponse.body, {directResponse: {status: 204, body: a}}]
- [compression.codings.0, {compression: {codings: [deflate]}}]
- [compression.codings.1, {compression: {codings: [br, br]}}]
- [errorPages.0, {errorPages: [{codes: [404]}]}]
- [errorPages.0.codes.0, {errorPages: [{codes: [302], bodies: [{body: a}]}]}]
- [errorPages.0.codes.0, {errorPages: [{codes: [5xx], bodies: [{body: a}]}]}]
- [timeouts.idle, {timeouts: {idle: "30"}}]
- [timeouts.backendRequest, {timeouts: {request: 1s, backendRequest: 2s}}]
- [retry.codes.0, {retry: {codes: [200]}}]
- [backend.loadBalancing.hashKey, {backend: {loadBalancing: {type: ConsistentHash}}}]
- [backend.loadBalancing.hashKey.name, {backend: {loadBalancing: {type: ConsistentHash, hashKey: {type: Query, name: "a}$b"}}}}]
- [backend.slowStart, {backend: {slowStart: 2h}}]
- [backend.standby, {backend: {standby: [{name: a}, {name: b}, {name: c}, {name: d}, {name: e}]}}]
- [backend.standby.0.kind, {backend: {standby: [{kind: Pod, name: a}]}}]
- [backend.healthCheck.interval, {backend: {healthCheck: {interval: 10ms}}}]
- [backend.healthCheck.timeout, {backend: {healthCheck: {timeout: 6s}}}]
- [backend.healthCheck.statuses, {backend: {healthCheck: {statuses: [200]}}}]
- [backend.healthCheck.path, {backend: {healthCheck: {path: healthz}}}]
- [backend.ejection.maxPercent, {backend: {ejection: {maxPercent: 101}}}]

# The same, for mistakes that only the reader finds.
invalidForReader:
- [rewrite.regex, {rewrite: {regex: "(", to: /a}}]
- [rewrite.to, {rewrite: {to: "https://a.example/"}}]
- [rewrite.to, {rewrite: {to: /$unknown}}]
- [rewrite.to, {rewrite: {regex: "^/a/(.*)", to: '/\1'}}]
- [rewrite.to, {rewrite: {regex: "^/a/(.*)", to: /$2}}]
- [redirect.regex, {redirect: {regex: "^https://a.example/(.*)", to: /$1}}]
- [rewrite, {rewrite: {to: /a}, targetRefs: [{kind: Ingress, name: web}]}]
- [redirect.to, {redirect: {to: "/a#top"}}]
- [requestHeaders.set.0.name, {requestHeaders: {set: [{name: Host, template: $http_x_host}]}}]
- [responseHeaders.set.0.template, {responseHeaders: {set: [{name: X-A, template: $1}]}}]
- [maxHeadSize, {maxHeadSize: 1Mi}]
- [targetRefs.1, {targetRefs: [{kind: Gateway, name: web}, {kind: Gateway, name: web}]}]
- [addresses.deny.0, {addresses: {deny: [10.0.0.0/33]}}]
- [apiKeys.clientHeader, {apiKeys: {secretRefs: [{name: a}], clientHeader: x-api-key}}]
- [jwt.claimsToHeaders.0.header, {jwt: {providers: [{issuer: "https://a.example"}], claimsToHeaders: [{claim: a, header: Host}]}}]
- [jwt.claimsToHeaders.1.header, {jwt: {providers: [{issuer: "https://a.example"}], claimsToHeaders: [{claim: a, header: A}, {claim: b, header: a}]}}]
- [jwt.providers.0.issuer, {jwt: {providers: [{issuer: "https://a.example:99999"}]}}]
- [jwt.providers.0.jwks.inline, {jwt: {providers: [{issuer: a, jwks: {inline: "-----BEGIN PUBLIC KEY-----"}}]}}]
- [jwt.providers.0.jwks.inline, {jwt: {providers: [{issuer: a, jwks: {inline: '{"keys": [{"kty": "RSA", "n": "AQAB", "e": "AQAB"}]}'}}]}}]
- [oidc.afterLogoutPath, {oidc: {issuer: "https://a.example", clientID: a, afterLogoutPath: /./../a}}]
- [oidc.afterLogoutPath, {oidc: {issuer: "https://a.example", clientID: a, afterLogoutPath: /oauth2/logout}}]
- [rateLimits.1.name, {rateLimits: [{requests: 1, name: "1"}, {requests: 1}]}]
- [directResponse.headers.0.name, {directResponse: {headers: [{name: Content-Length, value: "1"}]}}]
- [directResponse.headers.0.value, {directResponse: {headers: [{name: A, value: "a\r\nB: b"}]}}]
- [responseHeaders, {responseHeaders: {set: [{name: A, value: a}], remove: [a]}}]
- [compression.types.0, {compression: {types: ["text/*"]}}]
- [errorPages.0.codes.0, {errorPages: [{codes: [599-500], bodies: [{body: a}]}]}]
- [exemptions.0.paths.0.value, {exemptions: [{paths: [{value: /static/*}]}], addresses: {allow: [10.0.0.0/8]}}]
- [anyOf.1, {anyOf: [addresses, jwt], addresses: {allow: [10.0.0.0/8]}}]
- [anyOf.0, {anyOf: [addresses, basicAuth], addresses: {deny: [10.0.0.0/8]}, basicAuth: {secretRef: {name: a}}}]
- [externalAuth.signInURL, {externalAuth: {backendRef: {name: a, port: 80}, protocol: GRPC, signInURL: /login}}]
- [externalAuth.responseHeaders.0, {externalAuth: {backendRef: {name: a, port: 80}, responseHeaders: ["*"]}}]
- [oidc.redirectURI, {oidc: {issuer: "https://a.example", clientID: a, redirectURI: "https://b.example/done"}}]
- [oidc.endpoints.token, {oidc: {issuer: "https://a.example", clientID: a, endpoints: {token: "http://a.example/t"}}}]
- - oidc.issuer
  - oidc: {issuer: "https://a.example/{tenantid}", clientID: a, require: [{claim: tid}], endpoints: {discovery: "https://a.example/.well-known/openid-configuration"}}
