# Login, limits, responses and backend settings for Gateways, routes and Ingresses.
# The schema has no defaults, because only the settings that a policy names override those of another.
# The schema of spec is generated from the types in node/api: see docs/contributing.md.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: routepolicies.meshgate.dev
spec:
  group: meshgate.dev
  scope: Namespaced
  names:
    kind: RoutePolicy
    listKind: RoutePolicyList
    plural: routepolicies
    singular: routepolicy
    categories: [gateway-api]
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - name: Target
      type: string
      jsonPath: .spec.targetRefs[0].name
    - name: Accepted
      type: string
      jsonPath: .status.ancestors[0].conditions[?(@.type=="Accepted")].status
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: >-
          Restrictions and settings for Gateways, listeners, routes, rules and Ingresses in the policy's namespace. The
          restrictions of all policies that cover a request add up, and the most specific value of each setting wins. If
          a restriction cannot be enforced, the requests that it covers get 500.
        type: object
        required: [spec]
        properties:
          apiVersion: {type: string}
          kind: {type: string}
          metadata: {type: object}
          spec:
            properties:
              accessLog:
                description: >-
                  With false, requests are left out of the access log and of taps. With true, no
                  more specific policy and no annotation can leave them out. It does not turn on
                  the log of a Gateway.
                type: boolean
              addresses:
                description: The client addresses that are admitted. Other clients get 403.
                properties:
                  allow:
                    description: >-
                      Addresses and CIDR ranges. If there are none, all that are not denied are
                      admitted.
                    items:
                      maxLength: 49
                      pattern: ^[0-9a-fA-F.:]+(/[0-9]{1,3})?$
                      type: string
                    maxItems: 1024
                    type: array
                  deny:
                    description: Addresses and CIDR ranges. They take precedence over allow.
                    items:
                      maxLength: 49
                      pattern: ^[0-9a-fA-F.:]+(/[0-9]{1,3})?$
                      type: string
                    maxItems: 1024
                    type: array
                type: object
                x-kubernetes-validations:
                - message: allow or deny needs at least one entry
                  rule: has(self.allow) && size(self.allow) > 0 || has(self.deny) && size(self.deny) > 0
              anyOf:
                description: >-
                  Restrictions of this policy of which a request has to meet only one. It must
                  meet all others.
                items:
                  enum:
                  - addresses
                  - basicAuth
                  - apiKeys
                  - jwt
                  - oidc
                  - externalAuth
                  type: string
                maxItems: 6
                minItems: 1
                type: array
                x-kubernetes-list-type: set
              apiKeys:
                description: Requires an API key. The backend gets the client's name, and not the key.
                properties:
                  clientHeader:
                    description: >-
                      The header in which the backend gets the client's name. The default is
                      X-API-Client.
                    maxLength: 256
                    minLength: 1
                    type: string
                  from:
                    description: Where to look for the key, in order. The default is the header X-API-Key.
                    items:
                      properties:
                        cookie:
                          description: The name of a cookie.
                          maxLength: 256
                          minLength: 1
                          type: string
                        header:
                          description: The name of a header.
                          maxLength: 256
                          minLength: 1
                          type: string
                        prefix:
                          description: The text before the credential in the header. Its case is ignored.
                          maxLength: 64
                          type: string
                        query:
                          description: The name of a query parameter.
                          maxLength: 253
                          minLength: 1
                          type: string
                      type: object
                      x-kubernetes-validations:
                      - message: exactly one of header, cookie and query must be set
                        rule: "(has(self.header) ? 1 : 0) + (has(self.cookie) ? 1 : 0) + (has(self.query) ? 1 : 0) == 1"
                      - message: prefix needs header
                        rule: "!has(self.prefix) || has(self.header)"
                    maxItems: 8
                    minItems: 1
                    type: array
                  secretRefs:
                    description: Opaque Secrets in which each entry is a client's name and its key.
                    items:
                      properties:
                        name:
                          description: Its name.
                          maxLength: 253
                          minLength: 1
                          type: string
                        namespace:
                          description: The default is the policy's. Another one needs a ReferenceGrant.
                          maxLength: 63
                          minLength: 1
                          type: string
                      required:
                      - name
                      type: object
                    maxItems: 16
                    minItems: 1
                    type: array
                required:
                - secretRefs
                type: object
              backend:
                description: How the endpoints of backends are chosen and protected.
                properties:
                  ejection:
                    description: Takes an endpoint out of rotation after requests to it have failed.
                    properties:
                      consecutiveFailures:
                        description: >-
                          The failures after which an endpoint is ejected. 0 disables ejection. The
                          default is 5.
                        maximum: 1000
                        minimum: 0
                        type: integer
                      duration:
                        description: The length of a first ejection. The default is 10s.
                        maxLength: 28
                        pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                        type: string
                        x-kubernetes-validations:
                        - message: must be 1s to 1h
                          rule: duration(self) >= duration('1s') && duration(self) <= duration('1h')
                      maxPercent:
                        description: The largest share of the endpoints that is ejected at once. The default is 50.
                        maximum: 100
                        minimum: 0
                        type: integer
                    type: object
                  healthCheck:
                    description: >-
                      A probe that the peer on each pod's node sends. It replaces that of a less
                      specific policy.
                    properties:
                      enabled:
                        description: The default is true.
                        type: boolean
                      healthyThreshold:
                        description: The consecutive successes that make it healthy again. The default is 1.
                        maximum: 100
                        minimum: 1
                        type: integer
                      host:
                        description: The Host of that request. The default is the endpoint's address.
                        maxLength: 259
                        minLength: 1
                        type: string
                      interval:
                        description: The time between two probes. The default is 5s.
                        maxLength: 28
                        pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                        type: string
                        x-kubernetes-validations:
                        - message: must be 1s to 1h
                          rule: duration(self) >= duration('1s') && duration(self) <= duration('1h')
                      path:
                        description: >-
                          The path of a GET request, or /grpc.health.v1.Health/Check for a gRPC health
                          check. Without it, the probe only opens a connection.
                        maxLength: 1024
                        pattern: ^/([^/\\#\s][^\\#\s]*)?$
                        type: string
                      statuses:
                        description: The statuses and ranges that count as healthy. The default is 200-399.
                        items:
                          maximum: 599
                          minimum: 200
                          pattern: ^[2-5][0-9]{2}(-[2-5][0-9]{2})?$
                          x-kubernetes-int-or-string: true
                        maxItems: 32
                        minItems: 1
                        type: array
                      timeout:
                        description: The time allowed for a probe. The default is 2s, or interval if that is shorter.
                        maxLength: 28
                        pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                        type: string
                      unhealthyThreshold:
                        description: The consecutive failures that make an endpoint unhealthy. The default is 2.
                        maximum: 100
                        minimum: 1
                        type: integer
                    type: object
                    x-kubernetes-validations:
                    - message: host and statuses need path
                      rule: has(self.path) || !has(self.host) && !has(self.statuses)
                    - message: timeout must be more than 0s, and not longer than interval
                      rule: "!has(self.timeout) || duration(self.timeout) > duration('0s') && duration(self.timeout) <= (has(self.interval) ? duration(self.interval) : duration('5s'))"
                  loadBalancing:
                    description: How an endpoint is chosen.
                    properties:
                      hashKey:
                        description: Requests with the same key go to the same endpoint.
                        properties:
                          name:
                            description: The name of the header, cookie or query parameter.
                            maxLength: 256
                            pattern: ^[-A-Za-z0-9_.]+$
                            type: string
                          type:
                            description: The part of the request that is hashed.
                            enum:
                            - Header
                            - Cookie
                            - Query
                            - Address
                            - Host
                            - URI
                            type: string
                        required:
                        - type
                        type: object
                        x-kubernetes-validations:
                        - message: name must be set for the types Header, Cookie and Query, and for no other
                          rule: has(self.name) == (self.type in ['Header', 'Cookie', 'Query'])
                      type:
                        description: The algorithm.
                        enum:
                        - LeastLoaded
                        - RoundRobin
                        - ConsistentHash
                        type: string
                    required:
                    - type
                    type: object
                    x-kubernetes-validations:
                    - message: hashKey must be set for the type ConsistentHash, and for no other
                      rule: has(self.hashKey) == (self.type == 'ConsistentHash')
                  maxRequestsPerEndpoint:
                    description: >-
                      The most concurrent requests from one peer to one endpoint. 0 disables the
                      limit.
                    maximum: 1000000
                    minimum: 0
                    type: integer
                  protocol:
                    description: >-
                      The protocol for the rule's backends, in place of the appProtocol of their
                      ports. A GRPCRoute always uses HTTP2.
                    enum:
                    - HTTP1
                    - HTTP2
                    type: string
                  slowStart:
                    description: >-
                      The time in which an endpoint that became ready reaches its full share. 0s
                      disables it.
                    maxLength: 28
                    pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                    type: string
                    x-kubernetes-validations:
                    - message: must be at most 1h
                      rule: duration(self) <= duration('1h')
                  standby:
                    description: >-
                      The backends that get a request if its own backend cannot, in order. Each must
                      be in the rule with weight 0.
                    items:
                      properties:
                        kind:
                          description: The kind of the backend. The default is Service.
                          enum:
                          - Service
                          - XBackend
                          - ServiceImport
                          type: string
                        name:
                          description: The name of the backend.
                          maxLength: 253
                          minLength: 1
                          type: string
                        namespace:
                          description: >-
                            The namespace of the backend. It is needed only if a rule has this name in
                            several namespaces.
                          maxLength: 63
                          minLength: 1
                          type: string
                      required:
                      - name
                      type: object
                    maxItems: 4
                    type: array
                  unverifiedTLS:
                    description: >-
                      Whether backends get TLS without a check of their certificates. A
                      BackendTLSPolicy takes precedence.
                    type: boolean
                type: object
              basicAuth:
                description: Requires a user name and a password.
                properties:
                  realm:
                    description: The realm of the challenge. The default is Authentication Required.
                    maxLength: 256
                    pattern: ^[^"\\]+$
                    type: string
                  secretRef:
                    description: >-
                      A Secret with an htpasswd file in the key auth, or with a password hash for
                      each user. The file may also be in the key .htpasswd or users, or in the key that is
                      named here.
                    properties:
                      key:
                        description: The entry of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: Its name.
                        maxLength: 253
                        minLength: 1
                        type: string
                      namespace:
                        description: The default is the policy's. Another one needs a ReferenceGrant.
                        maxLength: 63
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  userHeader:
                    description: The header in which the backend gets the user's name. Clients cannot set it.
                    maxLength: 256
                    minLength: 1
                    type: string
                required:
                - secretRef
                type: object
              compression:
                description: Compresses responses for clients that accept it.
                properties:
                  codings:
                    description: The codings, the preferred one first. The default is zstd, br and gzip.
                    items:
                      enum:
                      - zstd
                      - br
                      - gzip
                      type: string
                    maxItems: 3
                    minItems: 1
                    type: array
                    x-kubernetes-list-type: set
                  enabled:
                    description: >-
                      The default is true. Set it to false to disable the compression of a less
                      specific policy.
                    type: boolean
                  minSize:
                    description: >-
                      Bodies that are known to be shorter than this size are not compressed. The
                      default is 1024.
                    minimum: 0
                    pattern: ^[0-9]{1,10}([KMG]i)?$
                    x-kubernetes-int-or-string: true
                  types:
                    description: The media types to compress, or * for all. The default is the common text types.
                    items:
                      maxLength: 256
                      minLength: 1
                      type: string
                    maxItems: 64
                    minItems: 1
                    type: array
                type: object
              corsHandling:
                description: "With IngressNginx, a rule's CORS filter works like the annotation enable-cors: any OPTIONS of an allowed origin gets 204, the backend's other CORS headers are kept, and a * in an origin is one label."
                enum:
                - Standard
                - IngressNginx
                type: string
              defaultMaxBodySize:
                description: >-
                  The largest request body, unless this or a more specific policy has
                  maxBodySize, or an Ingress has a limit. 0 is no limit.
                minimum: 0
                pattern: ^(0|[1-9][0-9]{0,9}([KMG]i)?)$
                x-kubernetes-int-or-string: true
              directResponse:
                description: >-
                  Responds in place of a backend, after all restrictions have admitted the
                  request.
                properties:
                  body:
                    description: At most 64 KiB.
                    maxLength: 65536
                    type: string
                  contentType:
                    description: The default is text/plain; charset=utf-8.
                    maxLength: 256
                    minLength: 1
                    type: string
                  headers:
                    description: Further headers of the response.
                    items:
                      properties:
                        name:
                          description: The name of the header.
                          maxLength: 256
                          minLength: 1
                          type: string
                        value:
                          description: Its value.
                          maxLength: 4096
                          minLength: 1
                          type: string
                      required:
                      - name
                      - value
                      type: object
                    maxItems: 32
                    type: array
                  status:
                    description: The default is 200.
                    maximum: 599
                    minimum: 200
                    type: integer
                type: object
                x-kubernetes-validations:
                - message: the statuses 204, 205 and 304 must not have a body
                  rule: "!has(self.status) || !(self.status in [204, 205, 304]) || !has(self.body) || self.body == ''"
              errorPages:
                description: >-
                  Replaces the bodies of error responses. The first page that covers a response
                  is used.
                items:
                  properties:
                    backendRef:
                      description: The backend that serves the page.
                      properties:
                        group:
                          description: The default is the group of the kind.
                          maxLength: 253
                          type: string
                        kind:
                          description: The default is Service.
                          enum:
                          - Service
                          - XBackend
                          type: string
                        name:
                          description: Its name.
                          maxLength: 253
                          minLength: 1
                          type: string
                        namespace:
                          description: The default is the policy's. Another one needs a ReferenceGrant.
                          maxLength: 63
                          minLength: 1
                          type: string
                        port:
                          description: The port of the Service.
                          maximum: 65535
                          minimum: 1
                          type: integer
                      required:
                      - name
                      type: object
                      x-kubernetes-validations:
                      - message: a Service needs a port, and an XBackend must not have one
                        rule: has(self.port) != (has(self.kind) && self.kind == 'XBackend')
                    bodies:
                      description: The header Accept chooses one. The first is the default.
                      items:
                        properties:
                          body:
                            description: At most 64 KiB.
                            maxLength: 65536
                            type: string
                          contentType:
                            description: The default is text/plain; charset=utf-8.
                            maxLength: 256
                            minLength: 1
                            type: string
                        type: object
                      maxItems: 4
                      minItems: 1
                      type: array
                    codes:
                      description: Statuses from 400 to 599, and ranges such as 500-599.
                      items:
                        maximum: 599
                        minimum: 400
                        pattern: ^[45][0-9]{2}(-[45][0-9]{2})?$
                        x-kubernetes-int-or-string: true
                      maxItems: 32
                      minItems: 1
                      type: array
                    interceptBackend:
                      description: Whether the responses of backends are replaced too, and not only meshgate's own.
                      type: boolean
                  required:
                  - codes
                  type: object
                  x-kubernetes-validations:
                  - message: exactly one of bodies and backendRef must be set
                    rule: has(self.bodies) != has(self.backendRef)
                maxItems: 16
                type: array
              exemptions:
                description: >-
                  Requests to which none of this policy's restrictions apply. Other policies
                  still do.
                items:
                  properties:
                    hosts:
                      description: >-
                        The request's host must be one of these. A name may start with *. for all
                        subdomains.
                      items:
                        maxLength: 253
                        pattern: ^(\*\.)?[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                        type: string
                      maxItems: 32
                      minItems: 1
                      type: array
                    methods:
                      description: The request's method must be one of these.
                      items:
                        maxLength: 63
                        pattern: ^[A-Z]+$
                        type: string
                      maxItems: 32
                      minItems: 1
                      type: array
                    paths:
                      description: >-
                        The request's path must match one of these, in every way in which a backend may
                        read it.
                      items:
                        properties:
                          type:
                            description: The default is PathPrefix, which matches whole segments.
                            enum:
                            - PathPrefix
                            - Exact
                            type: string
                          value:
                            description: The path or prefix.
                            maxLength: 1024
                            pattern: ^/
                            type: string
                        required:
                        - value
                        type: object
                      maxItems: 32
                      minItems: 1
                      type: array
                  type: object
                  x-kubernetes-validations:
                  - message: hosts, paths or methods must be set
                    rule: has(self.hosts) || has(self.paths) || has(self.methods)
                maxItems: 32
                type: array
              externalAuth:
                description: Asks another service whether a request may pass.
                properties:
                  backendRef:
                    description: The authorization service.
                    properties:
                      group:
                        description: The default is the group of the kind.
                        maxLength: 253
                        type: string
                      kind:
                        description: The default is Service.
                        enum:
                        - Service
                        - XBackend
                        type: string
                      name:
                        description: Its name.
                        maxLength: 253
                        minLength: 1
                        type: string
                      namespace:
                        description: The default is the policy's. Another one needs a ReferenceGrant.
                        maxLength: 63
                        minLength: 1
                        type: string
                      port:
                        description: The port of the Service.
                        maximum: 65535
                        minimum: 1
                        type: integer
                    required:
                    - name
                    type: object
                    x-kubernetes-validations:
                    - message: a Service needs a port, and an XBackend must not have one
                      rule: has(self.port) != (has(self.kind) && self.kind == 'XBackend')
                  cache:
                    description: With ForwardAuth, reuses the service's consent on each peer.
                    properties:
                      anyRequest:
                        description: >-
                          Whether a response also counts for the other paths and methods of the same rule
                          and host.
                        type: boolean
                      headers:
                        description: >-
                          The headers that identify a client, besides its address. The default is
                          Authorization and Cookie.
                        items:
                          maxLength: 256
                          pattern: ^[-A-Za-z0-9]+$
                          type: string
                        maxItems: 32
                        minItems: 1
                        type: array
                      ttl:
                        description: How long a response is reused, unless its Cache-Control allows less.
                        maxLength: 28
                        pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                        type: string
                        x-kubernetes-validations:
                        - message: must be 1s to 1h
                          rule: duration(self) >= duration('1s') && duration(self) <= duration('1h')
                    required:
                    - ttl
                    type: object
                  cookiesOnErrors:
                    description: >-
                      With ForwardAuth, whether the service's cookies are also set on the backend's
                      errors, and with IngressNginx on refusals too. The default is true, and false with
                      IngressNginx.
                    type: boolean
                  host:
                    description: With ForwardAuth, the Host that the service gets. The default is the request's.
                    maxLength: 259
                    minLength: 1
                    type: string
                  maxBodySize:
                    description: >-
                      With HTTP and GRPC, the service gets request bodies up to this size, at most
                      1Mi. Larger requests get 413.
                    minimum: 1
                    pattern: ^[1-9][0-9]{0,9}([KMG]i)?$
                    x-kubernetes-int-or-string: true
                  path:
                    description: >-
                      With ForwardAuth, the path and query to request; the default is /. With HTTP, a
                      prefix for the request's path.
                    maxLength: 1024
                    pattern: ^/
                    type: string
                  protocol:
                    description: >-
                      With ForwardAuth, the default, the service gets a GET for path with the
                      client's headers and the original URL, and any 2xx admits the request. IngressNginx
                      takes the same fields, and works like the annotation auth-url. HTTP and GRPC work as
                      in the Gateway API's ExternalAuth filter.
                    enum:
                    - ForwardAuth
                    - IngressNginx
                    - HTTP
                    - GRPC
                    type: string
                  requestHeaders:
                    description: >-
                      With HTTP, the headers that the service gets besides Authorization. With GRPC,
                      the only ones that it gets.
                    items:
                      maxLength: 256
                      minLength: 1
                      type: string
                    maxItems: 32
                    type: array
                  responseHeaders:
                    description: >-
                      The headers of the service's response that the backend gets. Clients cannot set
                      them. A name that ends with * stands for all that begin with the rest. With
                      GRPC, the service may also set others.
                    items:
                      maxLength: 256
                      minLength: 1
                      type: string
                    maxItems: 32
                    type: array
                  setHeaders:
                    description: With ForwardAuth, further headers that the service gets.
                    items:
                      properties:
                        name:
                          description: The name of the header.
                          maxLength: 256
                          minLength: 1
                          type: string
                        template:
                          description: >-
                            A value with variables, such as $remote_addr. If it comes out empty, the header
                            is removed.
                          maxLength: 4096
                          minLength: 1
                          type: string
                        value:
                          description: A fixed value.
                          maxLength: 4096
                          minLength: 1
                          type: string
                      required:
                      - name
                      type: object
                      x-kubernetes-validations:
                      - message: exactly one of value and template must be set
                        rule: has(self.value) != has(self.template)
                    maxItems: 32
                    type: array
                  signInURL:
                    description: >-
                      With ForwardAuth, where the client is redirected if the service responds with
                      401. It may have the variables $scheme, $host, $http_host, $request_uri and
                      $escaped_request_uri.
                    maxLength: 2048
                    minLength: 1
                    type: string
                required:
                - backendRef
                type: object
              hideErrors:
                description: >-
                  Replaces error responses with a 404 that has neither their headers nor their
                  body.
                properties:
                  codes:
                    description: Statuses from 400 to 599, and ranges such as 500-599.
                    items:
                      maximum: 599
                      minimum: 400
                      pattern: ^[45][0-9]{2}(-[45][0-9]{2})?$
                      x-kubernetes-int-or-string: true
                    maxItems: 32
                    minItems: 1
                    type: array
                  interceptBackend:
                    description: Whether the responses of backends are replaced too, and not only meshgate's own.
                    type: boolean
                required:
                - codes
                type: object
              https:
                description: Leads clients from plain HTTP to HTTPS.
                properties:
                  redirect:
                    description: >-
                      Which requests without TLS are redirected to HTTPS, before any credentials are
                      asked for. WithListener redirects those that match a route, if the Gateway has an
                      HTTPS listener for their host. It spares a rule for ACME challenges, and an
                      Ingress keeps its own redirect.
                    enum:
                    - Always
                    - WithListener
                    - Never
                    type: string
                  redirectStatusCode:
                    description: 301, 302, 303, 307 or 308. The default is 308.
                    maximum: 308
                    minimum: 301
                    type: integer
                  strictTransportSecurity:
                    description: >-
                      The header Strict-Transport-Security for all responses of HTTPS listeners, such
                      as max-age=31536000. An empty value sets none.
                    maxLength: 256
                    type: string
                type: object
              jwt:
                description: >-
                  Requires a JSON Web Token. Beside oidc, it decides only about requests that
                  carry a token.
                properties:
                  claimsToHeaders:
                    description: Claims that the backend gets as headers. Clients cannot set these headers.
                    items:
                      properties:
                        claim:
                          description: The name of a claim, or a path such as realm_access.roles.
                          maxLength: 256
                          minLength: 1
                          type: string
                        header:
                          description: The name of the header.
                          maxLength: 256
                          minLength: 1
                          type: string
                      required:
                      - claim
                      - header
                      type: object
                    maxItems: 16
                    type: array
                  forwardToken:
                    description: Whether the backend gets the token. The default is true.
                    type: boolean
                  from:
                    description: >-
                      Where to look for the token, in order. The default is the header Authorization
                      with the prefix "Bearer ".
                    items:
                      properties:
                        cookie:
                          description: The name of a cookie.
                          maxLength: 256
                          minLength: 1
                          type: string
                        header:
                          description: The name of a header.
                          maxLength: 256
                          minLength: 1
                          type: string
                        prefix:
                          description: The text before the credential in the header. Its case is ignored.
                          maxLength: 64
                          type: string
                        query:
                          description: The name of a query parameter.
                          maxLength: 253
                          minLength: 1
                          type: string
                      type: object
                      x-kubernetes-validations:
                      - message: exactly one of header, cookie and query must be set
                        rule: "(has(self.header) ? 1 : 0) + (has(self.cookie) ? 1 : 0) + (has(self.query) ? 1 : 0) == 1"
                      - message: prefix needs header
                        rule: "!has(self.prefix) || has(self.header)"
                    maxItems: 8
                    minItems: 1
                    type: array
                  optional:
                    description: >-
                      Whether a request without a token is admitted. One with an invalid token never
                      is.
                    type: boolean
                  providers:
                    description: The accepted issuers, each at most once.
                    items:
                      properties:
                        audiences:
                          description: A token's aud must contain one of these. If there are none, aud is not checked.
                          items:
                            maxLength: 2048
                            minLength: 1
                            type: string
                          maxItems: 16
                          type: array
                        backendRef:
                          description: >-
                            The backend that serves the host of the provider's URL. A host of the form
                            NAME.NAMESPACE.svc needs none.
                          properties:
                            group:
                              description: The default is the group of the kind.
                              maxLength: 253
                              type: string
                            kind:
                              description: The default is Service.
                              enum:
                              - Service
                              - XBackend
                              type: string
                            name:
                              description: Its name.
                              maxLength: 253
                              minLength: 1
                              type: string
                            namespace:
                              description: The default is the policy's. Another one needs a ReferenceGrant.
                              maxLength: 63
                              minLength: 1
                              type: string
                            port:
                              description: The port of the Service.
                              maximum: 65535
                              minimum: 1
                              type: integer
                          required:
                          - name
                          type: object
                          x-kubernetes-validations:
                          - message: a Service needs a port, and an XBackend must not have one
                            rule: has(self.port) != (has(self.kind) && self.kind == 'XBackend')
                        caCertificateRefs:
                          description: >-
                            Objects in the policy's namespace whose key ca.crt has the CAs that are trusted
                            for the provider. The default is the system's CAs.
                          items:
                            properties:
                              group:
                                description: Empty, for the core API group.
                                maxLength: 0
                                type: string
                              kind:
                                description: The default is ConfigMap.
                                enum:
                                - ConfigMap
                                - Secret
                                type: string
                              name:
                                description: Its name.
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                          maxItems: 8
                          type: array
                        issuer:
                          description: The exact iss of its tokens.
                          maxLength: 2048
                          minLength: 1
                          type: string
                        jwks:
                          description: The issuer's public keys. By default, they are found by OpenID discovery.
                          properties:
                            inline:
                              description: A JSON Web Key Set without private or symmetric keys.
                              maxLength: 65536
                              minLength: 1
                              type: string
                            url:
                              description: The URL of a JSON Web Key Set.
                              maxLength: 2048
                              pattern: ^https?://[^\s#@/?]+([/?][^\s#]*)?$
                              type: string
                          type: object
                          x-kubernetes-validations:
                          - message: exactly one of url and inline must be set
                            rule: has(self.url) != has(self.inline)
                      required:
                      - issuer
                      type: object
                      x-kubernetes-validations:
                      - message: without jwks, issuer must be a URL
                        rule: >-
                          has(self.jwks) || self.issuer.startsWith('https://') ||
                          self.issuer.startsWith('http://')
                      - message: backendRef and caCertificateRefs are not allowed with jwks.inline
                        rule: "!has(self.jwks) || !has(self.jwks.inline) || !has(self.backendRef) && !has(self.caCertificateRefs)"
                    maxItems: 8
                    minItems: 1
                    type: array
                    x-kubernetes-list-map-keys:
                    - issuer
                    x-kubernetes-list-type: map
                  require:
                    description: Rules on claims. All must hold, or the client gets 403.
                    items:
                      properties:
                        claim:
                          description: The name of a claim, or a path such as realm_access.roles.
                          maxLength: 256
                          minLength: 1
                          type: string
                        prefixes:
                          description: It may also begin with one of these.
                          items:
                            maxLength: 2048
                            minLength: 1
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        suffixes:
                          description: It may also end with one of these, such as @example.com.
                          items:
                            maxLength: 2048
                            minLength: 1
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        values:
                          description: >-
                            The claim, one of its items, or one word of scope or scp must be among these.
                            Without values, prefixes and suffixes, the claim only has to exist.
                          items:
                            maxLength: 2048
                            minLength: 1
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                      required:
                      - claim
                      type: object
                    maxItems: 16
                    type: array
                required:
                - providers
                type: object
              maxBodySize:
                description: The largest request body, as a size. Larger requests get 413.
                minimum: 1
                pattern: ^[1-9][0-9]{0,9}([KMG]i)?$
                x-kubernetes-int-or-string: true
              maxConcurrentRequests:
                description: >-
                  The most requests that one client address may have open on one route, at each
                  peer. Further ones get 503.
                maximum: 1000000000
                minimum: 1
                type: integer
              maxHeadSize:
                description: >-
                  Admits request heads up to this size, at most 512Ki, where the peers' own limit
                  is smaller.
                minimum: 1
                pattern: ^[1-9][0-9]{0,9}([KMG]i)?$
                x-kubernetes-int-or-string: true
              oidc:
                description: Requires a login with OpenID Connect.
                properties:
                  afterLogoutPath:
                    description: >-
                      The path on the same host to which the browser goes after a logout. The default
                      is /.
                    maxLength: 1024
                    pattern: ^/([^/\\#\s][^\\#\s]*)?$
                    type: string
                  backendRef:
                    description: >-
                      The backend that serves the host of the provider's URL. A host of the form
                      NAME.NAMESPACE.svc needs none.
                    properties:
                      group:
                        description: The default is the group of the kind.
                        maxLength: 253
                        type: string
                      kind:
                        description: The default is Service.
                        enum:
                        - Service
                        - XBackend
                        type: string
                      name:
                        description: Its name.
                        maxLength: 253
                        minLength: 1
                        type: string
                      namespace:
                        description: The default is the policy's. Another one needs a ReferenceGrant.
                        maxLength: 63
                        minLength: 1
                        type: string
                      port:
                        description: The port of the Service.
                        maximum: 65535
                        minimum: 1
                        type: integer
                    required:
                    - name
                    type: object
                    x-kubernetes-validations:
                    - message: a Service needs a port, and an XBackend must not have one
                      rule: has(self.port) != (has(self.kind) && self.kind == 'XBackend')
                  caCertificateRefs:
                    description: >-
                      Objects in the policy's namespace whose key ca.crt has the CAs that are trusted
                      for the provider. The default is the system's CAs.
                    items:
                      properties:
                        group:
                          description: Empty, for the core API group.
                          maxLength: 0
                          type: string
                        kind:
                          description: The default is ConfigMap.
                          enum:
                          - ConfigMap
                          - Secret
                          type: string
                        name:
                          description: Its name.
                          maxLength: 253
                          minLength: 1
                          type: string
                      required:
                      - name
                      type: object
                    maxItems: 8
                    type: array
                  callbackPath:
                    description: The path of the redirect URI. The default is /oauth2/callback.
                    maxLength: 1024
                    pattern: ^/[^/\\?#\s][^\\?#\s]*$
                    type: string
                  claimsToHeaders:
                    description: Claims that the backend gets as headers. Clients cannot set these headers.
                    items:
                      properties:
                        claim:
                          description: The name of a claim, or a path such as realm_access.roles.
                          maxLength: 256
                          minLength: 1
                          type: string
                        header:
                          description: The name of the header.
                          maxLength: 256
                          minLength: 1
                          type: string
                      required:
                      - claim
                      - header
                      type: object
                    maxItems: 16
                    type: array
                  clientID:
                    description: The client's ID at the provider.
                    maxLength: 2048
                    minLength: 1
                    type: string
                  clientIDRef:
                    description: >-
                      An Opaque Secret with the client's ID, in place of clientID. The default key is
                      client-id.
                    properties:
                      key:
                        description: The entry of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: Its name.
                        maxLength: 253
                        minLength: 1
                        type: string
                      namespace:
                        description: The default is the policy's. Another one needs a ReferenceGrant.
                        maxLength: 63
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  clientSecretRef:
                    description: >-
                      An Opaque Secret with the client's secret. The default key is client-secret. A
                      public client has none.
                    properties:
                      key:
                        description: The entry of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: Its name.
                        maxLength: 253
                        minLength: 1
                        type: string
                      namespace:
                        description: The default is the policy's. Another one needs a ReferenceGrant.
                        maxLength: 63
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  cookieDomain:
                    description: The domain whose subdomains share a session. By default, each host has its own.
                    maxLength: 253
                    pattern: ^[-a-z0-9.]+$
                    type: string
                  endpoints:
                    description: URLs that replace those of the provider's discovery document.
                    properties:
                      authorization:
                        description: Where the browser logs in.
                        maxLength: 2048
                        pattern: ^https?://[^\s#@/?]+([/?][^\s#]*)?$
                        type: string
                      discovery:
                        description: >-
                          The discovery document, if it is not below the issuer. Its own issuer is not
                          compared.
                        maxLength: 2048
                        pattern: ^https?://[^\s#@/?]+([/?][^\s#]*)?$
                        type: string
                      endSession:
                        description: Where the browser logs out.
                        maxLength: 2048
                        pattern: ^https?://[^\s#@/?]+([/?][^\s#]*)?$
                        type: string
                      jwks:
                        description: >-
                          The key set, for a provider without discovery. It needs authorization and token
                          too.
                        maxLength: 2048
                        pattern: ^https?://[^\s#@/?]+([/?][^\s#]*)?$
                        type: string
                      revocation:
                        description: Where tokens are revoked.
                        maxLength: 2048
                        pattern: ^https?://[^\s#@/?]+([/?][^\s#]*)?$
                        type: string
                      token:
                        description: Where codes and refresh tokens are exchanged.
                        maxLength: 2048
                        pattern: ^https?://[^\s#@/?]+([/?][^\s#]*)?$
                        type: string
                      userInfo:
                        description: Where the user's claims are fetched.
                        maxLength: 2048
                        pattern: ^https?://[^\s#@/?]+([/?][^\s#]*)?$
                        type: string
                    type: object
                  extraParameters:
                    additionalProperties:
                      type: string
                    description: >-
                      Further parameters of the authorization request, such as audience or
                      access_type.
                    type: object
                  forwardAccessToken:
                    description: Whether the backend gets the access token in the header Authorization.
                    type: boolean
                  idTokenHeader:
                    description: >-
                      The header in which the backend gets the ID token. Clients cannot set it. In
                      Authorization, it follows Bearer.
                    maxLength: 256
                    minLength: 1
                    type: string
                  issuer:
                    description: >-
                      The provider's issuer URL, exactly as its ID tokens have it. With
                      endpoints.discovery or endpoints.jwks, {tenantid} in it stands for the token's claim tid.
                    maxLength: 2048
                    pattern: ^https?://[^\s#@/?]+(/[^\s#?]*)?$
                    type: string
                  logoutPath:
                    description: The path that ends the session. The default is /oauth2/logout.
                    maxLength: 1024
                    pattern: ^/[^/\\?#\s][^\\?#\s]*$
                    type: string
                  logoutURL:
                    description: "Where a logout leads in place of the provider's endpoint: a URL, or a path on the same host."
                    maxLength: 2048
                    minLength: 1
                    type: string
                  redirectURI:
                    description: >-
                      The one redirect URI of all hosts within cookieDomain, in place of callbackPath
                      on each host.
                    maxLength: 2048
                    pattern: ^https?://[^\s#@/?]+([/?][^\s#]*)?$
                    type: string
                  require:
                    description: Rules on claims. All must hold, or the client gets 403.
                    items:
                      properties:
                        claim:
                          description: The name of a claim, or a path such as realm_access.roles.
                          maxLength: 256
                          minLength: 1
                          type: string
                        prefixes:
                          description: It may also begin with one of these.
                          items:
                            maxLength: 2048
                            minLength: 1
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        suffixes:
                          description: It may also end with one of these, such as @example.com.
                          items:
                            maxLength: 2048
                            minLength: 1
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        values:
                          description: >-
                            The claim, one of its items, or one word of scope or scp must be among these.
                            Without values, prefixes and suffixes, the claim only has to exist.
                          items:
                            maxLength: 2048
                            minLength: 1
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                      required:
                      - claim
                      type: object
                    maxItems: 16
                    type: array
                  scopes:
                    description: The default is openid, email and profile. openid is always requested.
                    items:
                      maxLength: 256
                      pattern: ^\S+$
                      type: string
                    maxItems: 32
                    type: array
                  sessionLifetime:
                    description: The longest life of a session, from 1s to 8760h. The default is 24h.
                    pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                    type: string
                  tokenEndpointAuthMethod:
                    description: >-
                      How the client's secret is sent. The default is client_secret_basic, unless the
                      provider lacks that.
                    enum:
                    - client_secret_basic
                    - client_secret_post
                    type: string
                required:
                - issuer
                type: object
                x-kubernetes-validations:
                - message: exactly one of clientID and clientIDRef must be set
                  rule: has(self.clientID) != has(self.clientIDRef)
                - message: callbackPath and logoutPath must differ
                  rule: "(has(self.callbackPath) ? self.callbackPath : '/oauth2/callback') != (has(self.logoutPath) ? self.logoutPath : '/oauth2/logout')"
              rateLimitResponse:
                description: How clients learn of the rate limits of all policies.
                properties:
                  headers:
                    description: >-
                      Whether responses have the headers X-RateLimit-* and Retry-After. The default
                      is true.
                    type: boolean
                  statusCode:
                    description: The status for a request that exceeds a limit. The default is 429.
                    maximum: 599
                    minimum: 400
                    type: integer
                type: object
              rateLimits:
                description: Limits on the rate of requests. A request that exceeds one gets 429.
                items:
                  properties:
                    burst:
                      description: >-
                        The most requests that are admitted at once after a pause. The default is
                        requests.
                      maximum: 1000000000
                      minimum: 1
                      type: integer
                    key:
                      description: >-
                        Requests with the same key share a budget. One that lacks the header, claim or
                        API key is counted by its address.
                      properties:
                        name:
                          description: The name of the header or claim.
                          maxLength: 256
                          minLength: 1
                          type: string
                        type:
                          description: The default is Address.
                          enum:
                          - Address
                          - Global
                          - Header
                          - Claim
                          - APIKey
                          type: string
                      type: object
                      x-kubernetes-validations:
                      - message: name must be set for the types Header and Claim, and for no other
                        rule: has(self.name) == (has(self.type) && self.type in ['Header', 'Claim'])
                    mode:
                      description: >-
                        With Count, excess requests are counted and still admitted. The default is
                        Enforce.
                      enum:
                      - Enforce
                      - Count
                      type: string
                    name:
                      description: A unique name. The default is the position in the list, from 0.
                      maxLength: 63
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    per:
                      description: The period. The default is 1s.
                      maxLength: 28
                      pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                      type: string
                      x-kubernetes-validations:
                      - message: must be 1s to 24h
                        rule: duration(self) >= duration('1s') && duration(self) <= duration('24h')
                    perRoute:
                      description: Whether each route has its own budget.
                      type: boolean
                    requests:
                      description: The requests that are admitted in each period.
                      maximum: 1000000000
                      minimum: 1
                      type: integer
                    scope:
                      description: >-
                        With Cluster, the default, all peers share a budget. With Peer, each has its
                        own.
                      enum:
                      - Cluster
                      - Peer
                      type: string
                  required:
                  - requests
                  type: object
                maxItems: 16
                type: array
              redirect:
                description: >-
                  Redirects a request that all restrictions have admitted, unless its rule has a
                  redirect of its own.
                properties:
                  keepQuery:
                    description: >-
                      Whether the request's query is appended. The default is true, unless to has
                      $request_uri.
                    type: boolean
                  regex:
                    description: >-
                      Only a path in which this regular expression is found is redirected. Without
                      it, every path is.
                    maxLength: 1024
                    minLength: 1
                    type: string
                  statusCode:
                    description: 301, 302, 303, 307 or 308. The default is 302.
                    maximum: 308
                    minimum: 301
                    type: integer
                  to:
                    description: A URL or a path, with variables and groups as in rewrite.
                    maxLength: 2048
                    minLength: 1
                    type: string
                required:
                - to
                type: object
              refuseTrace:
                description: >-
                  Whether requests with the method TRACE get 405. `false` does not lift that of
                  another policy.
                type: boolean
              requestBuffering:
                description: >-
                  Whether a request body of unknown length is read first, and sent with a
                  Content-Length. gRPC, upgrades and bodies for HTTP/2 backends are always streamed.
                type: boolean
              requestHeaders:
                description: >-
                  Headers that are set on the requests to backends, or removed from them. A name
                  may occur once. Host takes only a fixed value.
                properties:
                  remove:
                    description: The names of the headers to remove.
                    items:
                      maxLength: 256
                      minLength: 1
                      type: string
                    maxItems: 32
                    type: array
                  set:
                    description: The headers to set.
                    items:
                      properties:
                        name:
                          description: The name of the header.
                          maxLength: 256
                          minLength: 1
                          type: string
                        template:
                          description: >-
                            A value with variables, such as $remote_addr. If it comes out empty, the header
                            is removed.
                          maxLength: 4096
                          minLength: 1
                          type: string
                        value:
                          description: A fixed value.
                          maxLength: 4096
                          minLength: 1
                          type: string
                      required:
                      - name
                      type: object
                      x-kubernetes-validations:
                      - message: exactly one of value and template must be set
                        rule: has(self.value) != has(self.template)
                    maxItems: 32
                    type: array
                type: object
              require:
                description: >-
                  Rules on the claims of the token or login that a policy of this or a less
                  specific target has verified. All must hold, or the client gets 403.
                items:
                  properties:
                    claim:
                      description: The name of a claim, or a path such as realm_access.roles.
                      maxLength: 256
                      minLength: 1
                      type: string
                    prefixes:
                      description: It may also begin with one of these.
                      items:
                        maxLength: 2048
                        minLength: 1
                        type: string
                      maxItems: 64
                      minItems: 1
                      type: array
                    suffixes:
                      description: It may also end with one of these, such as @example.com.
                      items:
                        maxLength: 2048
                        minLength: 1
                        type: string
                      maxItems: 64
                      minItems: 1
                      type: array
                    values:
                      description: >-
                        The claim, one of its items, or one word of scope or scp must be among these.
                        Without values, prefixes and suffixes, the claim only has to exist.
                      items:
                        maxLength: 2048
                        minLength: 1
                        type: string
                      maxItems: 64
                      minItems: 1
                      type: array
                  required:
                  - claim
                  type: object
                maxItems: 16
                type: array
              responseBody:
                description: Replaces text in the bodies of responses that are not compressed.
                properties:
                  onlyFirst:
                    description: Whether only the first occurrence of each text is replaced.
                    type: boolean
                  replace:
                    description: The texts and their replacements.
                    items:
                      properties:
                        text:
                          description: The case of its ASCII letters is ignored.
                          maxLength: 4096
                          minLength: 1
                          type: string
                        with:
                          description: The replacement.
                          maxLength: 4096
                          type: string
                      required:
                      - text
                      type: object
                    maxItems: 16
                    minItems: 1
                    type: array
                  types:
                    description: The media types that are changed besides text/html, or * for all.
                    items:
                      maxLength: 256
                      minLength: 1
                      type: string
                    maxItems: 64
                    type: array
                required:
                - replace
                type: object
              responseHeaders:
                description: >-
                  Headers that are set on all responses, or removed from them. A name may occur
                  once.
                properties:
                  remove:
                    description: The names of the headers to remove.
                    items:
                      maxLength: 256
                      minLength: 1
                      type: string
                    maxItems: 32
                    type: array
                  set:
                    description: The headers to set.
                    items:
                      properties:
                        name:
                          description: The name of the header.
                          maxLength: 256
                          minLength: 1
                          type: string
                        template:
                          description: >-
                            A value with variables, such as $remote_addr. If it comes out empty, the header
                            is removed.
                          maxLength: 4096
                          minLength: 1
                          type: string
                        value:
                          description: A fixed value.
                          maxLength: 4096
                          minLength: 1
                          type: string
                      required:
                      - name
                      type: object
                      x-kubernetes-validations:
                      - message: exactly one of value and template must be set
                        rule: has(self.value) != has(self.template)
                    maxItems: 32
                    type: array
                type: object
              retry:
                description: Retries for rules that have no retry of their own.
                properties:
                  attempts:
                    description: The most retries after the first attempt. The default is 1.
                    minimum: 0
                    type: integer
                  backoff:
                    description: The delay before the first retry.
                    pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                    type: string
                  codes:
                    description: The statuses that lead to a retry.
                    items:
                      maximum: 599
                      minimum: 400
                      type: integer
                    type: array
                    x-kubernetes-list-type: set
                type: object
              rewrite:
                description: >-
                  Changes the path and query that the backend gets, unless the rule changes the
                  path itself. A policy that has it must not target an Ingress.
                properties:
                  keepQuery:
                    description: Whether the request's query is appended. The default is true.
                    type: boolean
                  regex:
                    description: >-
                      Only a path in which this regular expression is found is changed. Without it,
                      every path is.
                    maxLength: 1024
                    minLength: 1
                    type: string
                  to:
                    description: >-
                      The new path, with an optional query. It may have variables, and $1 to $9 for
                      the groups of regex, or else for those of the rule's own path.
                    maxLength: 2048
                    minLength: 1
                    type: string
                required:
                - to
                type: object
              sessionCookie:
                description: >-
                  Attributes for the cookies of session persistence. Each one that is set
                  replaces the rule's own.
                properties:
                  domain:
                    description: A domain whose subdomains get it too.
                    maxLength: 253
                    minLength: 1
                    type: string
                  expires:
                    description: Whether a permanent cookie has Expires besides Max-Age.
                    type: boolean
                  path:
                    description: The paths to which browsers send it.
                    maxLength: 1024
                    pattern: ^/[ -:<-~]*$
                    type: string
                  sameSite:
                    description: Omit leaves the attribute out.
                    enum:
                    - Lax
                    - Strict
                    - None
                    - Omit
                    type: string
                  secure:
                    description: The default is true for clients that use TLS.
                    type: boolean
                type: object
              successHeaders:
                description: >-
                  Headers that are added to successful responses and to redirects, but not to
                  errors.
                items:
                  properties:
                    name:
                      description: The name of the header.
                      maxLength: 256
                      minLength: 1
                      type: string
                    template:
                      description: >-
                        A value with variables, such as $remote_addr. If it comes out empty, the header
                        is removed.
                      maxLength: 4096
                      minLength: 1
                      type: string
                    value:
                      description: A fixed value.
                      maxLength: 4096
                      minLength: 1
                      type: string
                  required:
                  - name
                  type: object
                  x-kubernetes-validations:
                  - message: exactly one of value and template must be set
                    rule: has(self.value) != has(self.template)
                maxItems: 32
                type: array
              targetRefs:
                description: >-
                  The objects that the policy applies to. A policy that only an ExtensionRef
                  filter or a defaultPolicy names needs none.
                items:
                  properties:
                    group:
                      description: The default is the group of the kind.
                      enum:
                      - gateway.networking.k8s.io
                      - networking.k8s.io
                      type: string
                    kind:
                      description: The kind of target.
                      enum:
                      - Gateway
                      - ListenerSet
                      - HTTPRoute
                      - GRPCRoute
                      - TCPRoute
                      - TLSRoute
                      - UDPRoute
                      - Ingress
                      type: string
                    name:
                      description: Its name.
                      maxLength: 253
                      minLength: 1
                      type: string
                    sectionName:
                      description: The name of one listener or rule.
                      maxLength: 253
                      minLength: 1
                      type: string
                  required:
                  - kind
                  - name
                  type: object
                  x-kubernetes-validations:
                  - message: group must be the group of the kind
                    rule: "!has(self.group) || (self.kind == 'Ingress') == (self.group == 'networking.k8s.io')"
                  - message: an Ingress has no sectionName
                    rule: self.kind != 'Ingress' || !has(self.sectionName)
                maxItems: 16
                type: array
              targetSelectors:
                description: >-
                  Further objects that the policy applies to, by their labels. They are in the
                  policy's namespace.
                items:
                  properties:
                    kind:
                      description: The kind of the selected objects.
                      enum:
                      - Gateway
                      - ListenerSet
                      - HTTPRoute
                      - GRPCRoute
                      - TCPRoute
                      - TLSRoute
                      - UDPRoute
                      - Ingress
                      type: string
                    matchExpressions:
                      description: Further conditions on labels, as in any label selector.
                      items:
                        properties:
                          key:
                            description: The name of the label.
                            maxLength: 2048
                            minLength: 1
                            type: string
                          operator:
                            description: How the label is compared.
                            enum:
                            - In
                            - NotIn
                            - Exists
                            - DoesNotExist
                            type: string
                          values:
                            description: The values for In and NotIn.
                            items:
                              maxLength: 63
                              type: string
                            maxItems: 32
                            type: array
                        required:
                        - key
                        - operator
                        type: object
                      maxItems: 32
                      type: array
                    matchLabels:
                      additionalProperties:
                        type: string
                      description: >-
                        Labels that an object must have. Without any condition, all objects of the kind
                        are selected.
                      type: object
                  required:
                  - kind
                  type: object
                maxItems: 16
                type: array
              timeouts:
                description: Timeouts for rules that do not set them. 0s disables one.
                properties:
                  backendRequest:
                    description: One attempt at a backend.
                    maxLength: 28
                    pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                    type: string
                  idle:
                    description: The longest time between two reads from a backend.
                    pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                    type: string
                  request:
                    description: From the first byte of the request to the last byte of the response.
                    maxLength: 28
                    pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                    type: string
                  send:
                    description: >-
                      The longest time for which a backend may take none of the request's body. The
                      default is idle.
                    pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                    type: string
                type: object
                x-kubernetes-validations:
                - message: backendRequest must not be longer than request
                  rule: "!has(self.request) || !has(self.backendRequest) || duration(self.request) == duration('0s') || duration(self.backendRequest) <= duration(self.request)"
              underscoresInHeaders:
                description: >-
                  Whether request headers with _ in their name are forwarded, except those that a
                  backend could mistake for a header that meshgate sets, removes or checks.
                  `false` does not override the setting of the peers or of an IngressClass.
                type: boolean
            type: object
          status:
            type: object
            properties:
              fieldsIntact:
                description: Set beside the condition NeedsCurrentCRD. An older CRD drops it, together with the newer restrictions.
                type: boolean
              ancestors:
                description: The state of the policy for each of its targets.
                type: array
                maxItems: 16
                x-kubernetes-list-type: atomic
                items:
                  type: object
                  required: [ancestorRef, controllerName, conditions]
                  properties:
                    ancestorRef:
                      type: object
                      required: [name]
                      properties:
                        group: {type: string, maxLength: 253}
                        kind: {type: string, maxLength: 63}
                        namespace: {type: string, maxLength: 63}
                        name: {type: string, minLength: 1, maxLength: 253}
                        sectionName: {type: string, minLength: 1, maxLength: 253}
                        port: {type: integer, minimum: 1, maximum: 65535}
                    controllerName: {type: string, minLength: 1, maxLength: 253}
                    conditions:
                      type: array
                      maxItems: 8
                      items:
                        type: object
                        required: [type, status, reason, message, lastTransitionTime]
                        properties:
                          type: {type: string, maxLength: 316}
                          status: {type: string, enum: ["True", "False", Unknown]}
                          reason: {type: string, maxLength: 1024}
                          message: {type: string, maxLength: 32768}
                          observedGeneration: {type: integer, format: int64, minimum: 0}
                          lastTransitionTime: {type: string, format: date-time}
                      x-kubernetes-list-type: map
                      x-kubernetes-list-map-keys: [type]
