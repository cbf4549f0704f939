# Ingresses, their annotations and the settings of their class.
ingress-paths:
  uses: ingress
  objects:
    Ingress/app:
      nginx: {ssl-redirect: true, server-alias: b.test, from-to-www-redirect: true, app-root: /home}
      tls: [{hosts: [a.test], secretName: server2}]
      defaultBackend: {service: {name: app2, port: {name: p81}}}
      rules: [{host: a.test, http: {paths: [{path: /shop, pathType: Prefix, backend: &app {service: {name: app, port: {number: 80}}}}]}}]
  requests:
    - url: [/shop, "https://a.test/?a=b", "https://a.test/shop", "https://a.test/shop/a", "https://a.test/shops", "https://b.test/shop", "http://www.a.test/a?b=c"]

ingress-exact-redirect:
  uses: ingress
  objects:
    Ingress/app:
      nginx: {rewrite-target: "https://partner.test/in?"}
      rules: [{host: a.test, http: {paths: [{path: /old$, pathType: ImplementationSpecific, backend: *app}]}}]
    Ingress/app2:
      nginx: {permanent-redirect: "https://partner.test/in$is_args$args", permanent-redirect-code: 308}
      ingressClassName: public
      rules: [{host: b.test, http: {paths: [{path: /old, pathType: Exact, backend: *app}]}}]
  requests:
    - url: [/old, "/old?token=x", /older, "http://b.test/old", "http://b.test/old?token=x"]

ingress-redirect:
  uses: ingress
  objects:
    Ingress/app: {nginx: {temporal-redirect: "https://partner.test/", temporal-redirect-code: 307, force-ssl-redirect: true, denylist-source-range: 127.0.0.2/31}}
  requests:
    - {url: ["/?a=b", "https://a.test/?a=b"], source: [127.0.0.1, 127.0.0.3]}

ingress-messages:
  uses: ingress
  objects:
    Ingress/app:
      nginx:
        use-regex: true
        rewrite-target: /new
        x-forwarded-prefix: /outer
        upstream-vhost: inner.test
        custom-headers: default/headers
        proxy-redirect-from: http://pod.local/
        proxy-redirect-to: https://a.test/
        proxy-cookie-domain: pod.local a.test
        proxy-cookie-path: /in /out
        proxy-body-size: 1k
        proxy-request-buffering: "off"
        affinity: cookie
        session-cookie-name: sticky
        session-cookie-max-age: 60
        session-cookie-expires: 60
        session-cookie-path: /shop
        session-cookie-domain: a.test
        session-cookie-samesite: Strict
        session-cookie-secure: true
        enable-cors: true
        cors-allow-origin: https://b.test
        cors-allow-methods: PUT
        cors-allow-headers: x-a
        cors-expose-headers: x-tag
        cors-allow-credentials: false
        cors-max-age: 60
    ConfigMap/headers: {x-listed: two}
  requests:
    - {url: "/a?b=c", method: [GET, OPTIONS], headers: {origin: "https://b.test"}}
    - {method: POST, body_size: 2000}
    - {method: POST, body_size: 5, chunked: true}

ingress-snippets:
  uses: ingress
  objects:
    Ingress/app:
      nginx:
        server-snippet: |
          location = /private { deny all; }
          location ~ \.txt$ { return 200 "text $arg_q"; }
        configuration-snippet: |
          set $team $http_x_team;
          proxy_set_header X-Group $team;
          proxy_hide_header X-Internal;
          more_set_headers "X-Tag: edge";
          more_set_headers -s 404 "X-Missing: yes";
          more_clear_input_headers X-Debug;
          add_header X-Fine yes;
          expires 1h;
          sub_filter old new;
          if ($http_user_agent ~ bot) { return 403; }
          rewrite ^/a$ /b break;
          deny 127.0.0.3;
  requests:
    - {url: [/private, "/a.txt?q=1", "/a?q=1"]}
    - {headers: [{x-team: red, x-debug: one}, {user-agent: a bot}, {mock-status: 404}], source: [127.0.0.1, 127.0.0.3]}

ingress-access:
  uses: ingress
  objects:
    Ingress/app:
      nginx:
        satisfy: any
        allowlist-source-range: 127.0.0.2/31
        denylist-source-range: 127.0.0.4/31
        auth-type: basic
        auth-secret: users
        auth-secret-type: auth-file
        auth-realm: Staff
        auth-url: http://auth.default.svc/check
        auth-method: POST
        auth-signin: https://login.test/start
        auth-signin-redirect-param: back
        auth-response-headers: x-user
        auth-request-redirect: /return
        auth-proxy-set-headers: default/headers
        auth-always-set-cookie: true
        auth-snippet: |
          proxy_set_header X-Site shop;
  requests:
    - source: [127.0.0.1, 127.0.0.3, 127.0.0.5]
      headers: [{x-user: forged}, {authorization: <password>}, {authorization: good, mock-status: 404}]

ingress-limits:
  uses: ingress
  objects:
    Ingress/app:
      nginx: {limit-rpm: 1, limit-burst-multiplier: 2, limit-connections: 5, limit-allowlist: 127.0.0.2/31,
              auth-url: "http://auth2.default.svc/", auth-cache-key: $http_x_session, auth-cache-duration: 200 1m}
    ConfigMap/controller: {limit-req-status-code: 429}
  requests:
    - {url: [/, /, /, /, /], source: [127.0.0.1, 127.0.0.3], headers: {authorization: good, x-session: one}}

ingress-tls:
  uses: ingress
  objects:
    Ingress/app:
      nginx:
        auth-tls-secret: default/ca
        auth-tls-verify-client: "on"
        auth-tls-verify-depth: 1
        auth-tls-match-cn: CN=client
        auth-tls-pass-certificate-to-upstream: true
        auth-tls-error-page: https://help.test/
        backend-protocol: HTTPS
        proxy-ssl-verify: "on"
        proxy-ssl-secret: default/ca
        proxy-ssl-name: id.test
  requests:
    - {url: "https://a.test/", certificate: [null, client, client2, server]}

ingress-backends:
  uses: ingress
  objects:
    Ingress/app:
      nginx: {upstream-hash-by: $http_user, proxy-next-upstream: http_502, proxy-next-upstream-tries: 2, proxy-read-timeout: 5,
              custom-http-errors: 404, default-backend: app2}
      rules: [{host: a.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: pool, port: {number: 80}}}}]}}]
    Ingress/canary:
      nginx: {canary: true, canary-weight: 0, canary-by-header: x-canary, canary-by-header-value: eu, canary-by-cookie: beta}
      ingressClassName: public
      rules: [{host: a.test, http: {paths: [{path: /, pathType: Prefix, backend: *app}]}}]
  requests:
    - headers: [{user: a}, {user: b}, {user: c, x-canary: eu}, {user: d, x-canary: always}, {user: e, cookie: beta=always}, {user: a, mock-status: 404}, {user: a, mock-status: 502}]

ingress-mirror:
  uses: ingress
  objects:
    Ingress/app: {nginx: {mirror-target: "http://app2.default.svc/copy", mirror-host: copy.test, mirror-request-body: "off"}}
  requests:
    - {method: POST, body_size: 5, calls: 2}

controller:
  uses: ingress
  objects:
    ConfigMap/controller:
      ssl-redirect: true
      http-redirect-code: 301
      no-tls-redirect-locations: /plain
      ssl-protocols: TLSv1.3
      hsts-max-age: 60
      hsts-include-subdomains: false
      hsts-preload: true
      use-forwarded-headers: true
      proxy-real-ip-cidr: 127.0.0.2/31
      forwarded-for-header: x-client
      compute-full-forwarded-for: true
      enable-underscores-in-headers: true
      block-cidrs: 192.0.2.0/24
      block-user-agents: bot
      block-referers: spam
      hide-headers: x-internal
      allow-backend-server-header: true
      add-headers: default/headers
      proxy-set-headers: default/headers
      generate-request-id: false
      use-gzip: true
      gzip-min-length: 20
  requests:
    - url: [/, "https://a.test/", "http://c.test/"]
      source: 127.0.0.3
      headers: [{x-client: 192.0.2.1}, {x-client: 198.51.100.1, x-forwarded-proto: https, a_b: c, accept-encoding: gzip}, {user-agent: bot}, {referer: spam}]
    - {url: ["https://a.test/", /plain], max_tls: TLSv1_2}

class-parameters:
  uses: ingress
  objects:
    GatewayParameters/class:
      ingress:
        authServices: [{name: auth, namespace: default}]
        configMap: {name: controller, namespace: default}
        defaultBackend: {name: app2, namespace: default}
        defaultCertificate: {name: server2, namespace: default}
        tcpServices: {name: tcp, namespace: default}
        sslPassthrough: true
        tlsOffloaded: false
    ConfigMap/tcp: {"5000": "default/app:80"}
    Ingress/app: {nginx: {ssl-passthrough: true}}
    Ingress/other/app:
      nginx: {auth-url: "http://auth.default.svc/"}
      ingressClassName: public
      rules: [{host: b.test, http: {paths: [{path: /, pathType: Prefix, backend: *app}]}}]
  requests:
    - url: [/, "https://a.test/", "http://b.test/", "http://c.test/", "https://c.test/", "http://a.test:5000/", "http://a.test:443/"]

moved-hosts:
  uses: ingress
  objects:
    GatewayParameters/class: {ingress: {movedHosts: {gateway: edge, hosts: [a.test]}}}
    Gateway/edge: {gatewayClassName: meshgate, listeners: [{name: http, port: 8080, protocol: HTTP}]}
    HTTPRoute/app: {parentRefs: [{name: edge}], hostnames: [a.test], rules: [{backendRefs: [{name: app2, port: 80}]}]}
  requests:
    - url: [/, "http://a.test:8080/"]
