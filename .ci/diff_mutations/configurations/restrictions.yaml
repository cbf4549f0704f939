# The restrictions of a RoutePolicy, and its targets.
targets:
  uses: routes
  objects:
    RoutePolicy/named:
      targetRefs: [{group: gateway.networking.k8s.io, kind: HTTPRoute, name: app, sectionName: exact}]
      addresses: {allow: [127.0.0.0/30], deny: [127.0.0.2/31]}
    RoutePolicy/selecting:
      targetSelectors: [{kind: HTTPRoute, matchLabels: {tier: web}, matchExpressions: [{key: team, operator: In, values: [red]}]}]
      maxBodySize: 10
  requests:
    - {url: [/, /old, "http://b.test/api"], source: [127.0.0.1, 127.0.0.3, 127.0.0.5], body_size: [0, 11]}

exemptions:
  uses: routes
  objects:
    Secret/files: {first: "ann:<hash>", firstx: "bob:<hash>"}
    RoutePolicy/policy:
      targetRefs: [{kind: Gateway, name: edge, sectionName: http}]
      basicAuth: {realm: Staff, userHeader: x-user, secretRef: {name: files, namespace: default, key: first}}
      exemptions:
        - {hosts: [a.test], methods: [GET], paths: [{type: Exact, value: /open}, {value: /static}]}
        - {hosts: [www.b.test]}
        - {hosts: [b.test], paths: [{value: /unrouted}]}
  requests:
    - url: [/, /open, /open/more, /static/a, "http://b.test/open", "http://b.test/unrouted", "http://www.b.test/api", "http://c.test/"]
      method: [GET, POST]
      headers: [{x-user: forged}, {authorization: <password>}]
    - {url: "https://a.test/"}

exempt-route:
  uses: policy
  objects:
    RoutePolicy/policy:
      basicAuth: {userHeader: x-user, secretRef: {name: users}}
      exemptions: [{hosts: [a.test]}]
  requests:
    - {url: [/, "http://www.a.test/"], headers: [{x-user: forged}, {authorization: <password>}]}

api-keys:
  uses: policy
  objects:
    RoutePolicy/policy:
      anyOf: [addresses, apiKeys, basicAuth]
      addresses: {allow: [127.0.0.2/31]}
      basicAuth: {secretRef: {name: users}}
      apiKeys:
        clientHeader: x-client
        from: [{header: x-key, prefix: "Key "}, {cookie: key}, {query: key}]
        secretRefs: [{name: keys, namespace: default}]
  requests:
    - url: [/, "/?key=second-key"]
      source: [127.0.0.1, 127.0.0.3]
      headers: [{x-client: forged}, {x-key: Key first-key}, {cookie: key=first-key}, {authorization: <password>}]

jwt:
  uses: policy
  objects:
    RoutePolicy/policy:
      jwt:
        providers: [{issuer: "https://id.test", audiences: [shop], jwks: {inline: <jwks>}}]
        from: [{header: x-token, prefix: "Token "}, {cookie: token}, {query: token}]
        claimsToHeaders: [{claim: sub, header: x-user}]
        forwardToken: false
        optional: true
        require: &claims [{claim: role, values: [admin]}, {claim: team, prefixes: [ops-]}, {claim: email, suffixes: ["@corp.test"]}]
  requests:
    - headers: [{x-user: forged}, {x-token: Token <admin>}, {x-token: Token <guest>}, {x-token: Token <stranger>}, {cookie: token=<admin>}]
    - {url: "/?token=<admin>", headers: [{}, {x-token: Token <guest>}]}

remote-keys:
  uses: policy
  objects:
    RoutePolicy/gateway:
      targetRefs: [{kind: Gateway, name: edge}]
      jwt:
        providers:
          - issuer: https://id.test
            jwks: {url: "https://id.test/own-keys"}
            backendRef: &provider {group: "", kind: Service, name: id, namespace: default, port: 80}
            caCertificateRefs: &authorities [{group: "", kind: ConfigMap, name: ca}]
    RoutePolicy/policy: {require: *claims}
  requests:
    - headers: [{authorization: Bearer <admin>}, {authorization: Bearer <guest>}, {}]

login:
  uses: policy
  objects:
    RoutePolicy/policy:
      oidc:
        issuer: https://id.test
        backendRef: *provider
        caCertificateRefs: *authorities
        clientIDRef: {name: login, namespace: default, key: client-id}
        clientSecretRef: {name: login, namespace: default, key: next}
        tokenEndpointAuthMethod: client_secret_post
        endpoints: {discovery: "https://id.test/own/.well-known/openid-configuration", endSession: "https://id.test/end"}
        callbackPath: /back
        cookieDomain: a.test
        logoutPath: /leave
        afterLogoutPath: /bye
        scopes: [openid, groups]
        extraParameters: {audience: api}
        sessionLifetime: 1h
        forwardAccessToken: true
        idTokenHeader: x-id
        claimsToHeaders: [{claim: email, header: x-email}]
        require: *claims
  requests:
    - {browser: true, url: [/, /page]}
    - {browser: true, url: /leave, calls: 1}

login-without-discovery:
  uses: policy
  objects:
    RoutePolicy/policy:
      oidc:
        issuer: https://id.test
        backendRef: {name: id, port: 80}
        caCertificateRefs: [{name: ca}]
        clientID: shop
        cookieDomain: a.test
        redirectURI: http://a.test/return
        logoutURL: https://id.test/out
        claimsToHeaders: [{claim: team, header: x-team}]
        endpoints:
          authorization: https://id.test/own-login
          jwks: https://id.test/own-keys
          revocation: https://id.test/own-revocation
          token: https://id.test/own-token
          userInfo: https://id.test/own-user
  requests:
    - {browser: true, url: ["http://www.a.test/", /page]}
    - {browser: true, url: /oauth2/logout, calls: 1}

forward-auth:
  uses: policy
  objects:
    RoutePolicy/policy:
      externalAuth:
        protocol: ForwardAuth
        backendRef: {group: "", kind: Service, name: auth, namespace: default, port: 80}
        host: auth.test
        path: /check
        responseHeaders: [x-user, x-gr*]
        setHeaders: [{name: x-site, value: shop}, {name: x-from, template: $remote_addr/}]
        signInURL: https://login.test/?to=$escaped_request_uri&
        cookiesOnErrors: false
  requests:
    - {url: "/a?b=c", headers: [{}, {accept: text/html}, {authorization: good, x-user: forged}, {authorization: good, mock-status: 404}]}

cached-auth:
  uses: policy
  objects:
    RoutePolicy/policy:
      externalAuth: {protocol: ForwardAuth, backendRef: {name: auth2, port: 80}, cache: {ttl: 1m, anyRequest: true, headers: [x-session]}}
  requests:
    - {url: [/a, /b], headers: [{authorization: good, x-session: one}, {x-session: one}, {x-session: two}]}

standard-auth:
  uses: policy
  objects:
    RoutePolicy/policy:
      externalAuth: {protocol: HTTP, backendRef: {name: auth, port: 80}, maxBodySize: 10, requestHeaders: [x-extra]}
  requests:
    - {method: POST, body_size: [5, 11], headers: [{}, {authorization: good, x-extra: one}]}

global-limit:
  uses: policy
  objects:
    RoutePolicy/policy:
      rateLimits: [{requests: 1, per: 1h, key: {type: Global}}]
      rateLimitResponse: {statusCode: 503, headers: false}
      maxConcurrentRequests: 5
  requests:
    - source: [127.0.0.1, 127.0.0.3]

rate-limits:
  uses: routes
  objects:
    RoutePolicy/policy:
      targetRefs: [{kind: Gateway, name: edge}]
      rateLimits: [{name: tenant, requests: 1, per: 1h, burst: 2, key: {type: Header, name: x-tenant}, mode: Enforce, perRoute: true, scope: Peer}]
  requests:
    - {url: [/, /, /, "http://b.test/api"], headers: [{x-tenant: one}, {x-tenant: two}]}
