# Copied from manifests/base by `.ci/chart --update`. Do not edit.
# Login, limits, responses and backend settings for Gateways, routes and Ingresses.
# The schema has no defaults, because only the settings that a policy names override those of another.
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
            type: object
            properties:
              targetRefs:
                description: >-
                  The objects that the policy applies to. A policy that only an ExtensionRef filter or a defaultPolicy
                  names needs none.
                type: array
                maxItems: 16
                items:
                  type: object
                  required: [kind, name]
                  properties:
                    group:
                      description: The default is the group of the kind.
                      type: string
                      enum: [gateway.networking.k8s.io, networking.k8s.io]
                    kind:
                      type: string
                      enum: [Gateway, ListenerSet, HTTPRoute, GRPCRoute, TCPRoute, TLSRoute, UDPRoute, Ingress]
                    name: &name {type: string, minLength: 1, maxLength: 253}
                    sectionName:
                      description: The name of one listener or rule.
                      type: string
                      minLength: 1
                      maxLength: 253
                  x-kubernetes-validations:
                  - rule: "!has(self.group) || (self.kind == 'Ingress') == (self.group == 'networking.k8s.io')"
                    message: group must be the group of the kind
                  - rule: "self.kind != 'Ingress' || !has(self.sectionName)"
                    message: an Ingress has no sectionName
              addresses:
                description: The client addresses that are admitted. Other clients get 403.
                type: object
                properties:
                  allow:
                    description: Addresses and CIDR ranges. If there are none, all that are not denied are admitted.
                    type: array
                    maxItems: 1024
                    items: &range {type: string, maxLength: 49, pattern: "^[0-9a-fA-F.:]+(/[0-9]{1,3})?$"}
                  deny:
                    description: Addresses and CIDR ranges. They take precedence over allow.
                    type: array
                    maxItems: 1024
                    items: *range
                x-kubernetes-validations:
                - rule: "has(self.allow) && size(self.allow) > 0 || has(self.deny) && size(self.deny) > 0"
                  message: allow or deny needs at least one entry
              maxBodySize:
                description: The largest request body, as a size. Larger requests get 413.
                x-kubernetes-int-or-string: true
                minimum: 1
                pattern: "^[1-9][0-9]{0,9}([KMG]i)?$"
              basicAuth:
                description: Requires a user name and a password.
                type: object
                required: [secretRef]
                properties:
                  secretRef:
                    description: A Secret with an htpasswd file in the key auth, or with a password hash for each user.
                    type: object
                    required: [name]
                    properties: &secretFields
                      name: *name
                      namespace: &namespace
                        description: The default is the policy's. Another one needs a ReferenceGrant.
                        type: string
                        minLength: 1
                        maxLength: 63
                  realm:
                    description: The realm of the challenge. The default is Authentication Required.
                    type: string
                    maxLength: 256
                    pattern: '^[^"\\]+$'
              apiKeys:
                description: Requires an API key. The backend gets the client's name, and not the key.
                type: object
                required: [secretRefs]
                properties:
                  secretRefs:
                    description: Opaque Secrets in which each entry is a client's name and its key.
                    type: array
                    minItems: 1
                    maxItems: 16
                    items:
                      type: object
                      required: [name]
                      properties: *secretFields
                  from:
                    description: Where to look for the key, in order. The default is the header X-API-Key.
                    type: array
                    minItems: 1
                    maxItems: 8
                    items: &source
                      type: object
                      properties:
                        header: &header {type: string, minLength: 1, maxLength: 256}
                        prefix:
                          description: The text before the credential in the header. Its case is ignored.
                          type: string
                          maxLength: 64
                        cookie: {type: string, minLength: 1, maxLength: 256}
                        query: *name
                      x-kubernetes-validations:
                      - rule: "(has(self.header) ? 1 : 0) + (has(self.cookie) ? 1 : 0) + (has(self.query) ? 1 : 0) == 1"
                        message: exactly one of header, cookie and query must be set
                      - rule: "!has(self.prefix) || has(self.header)"
                        message: prefix needs header
                  clientHeader:
                    description: The header in which the backend gets the client's name. The default is X-API-Client.
                    type: string
                    minLength: 1
                    maxLength: 256
              jwt:
                description: Requires a JSON Web Token. Beside oidc, it decides only about requests that carry a token.
                type: object
                required: [providers]
                properties:
                  providers:
                    description: The accepted issuers, each at most once.
                    type: array
                    minItems: 1
                    maxItems: 8
                    x-kubernetes-list-type: map
                    x-kubernetes-list-map-keys: [issuer]
                    items:
                      type: object
                      required: [issuer]
                      properties:
                        issuer:
                          description: The exact iss of its tokens.
                          type: string
                          minLength: 1
                          maxLength: 2048
                        audiences:
                          description: A token's aud must contain one of these. If there are none, aud is not checked.
                          type: array
                          maxItems: 16
                          items: &text {type: string, minLength: 1, maxLength: 2048}
                        jwks:
                          description: The issuer's public keys. By default, they are found by OpenID discovery.
                          type: object
                          properties:
                            url:
                              description: The URL of a JSON Web Key Set.
                              type: string
                              maxLength: 2048
                              pattern: '^https?://[^\s#@/?]+([/?][^\s#]*)?$'
                            inline:
                              description: A JSON Web Key Set without private or symmetric keys.
                              type: string
                              minLength: 1
                              maxLength: 65536
                          x-kubernetes-validations:
                          - rule: "has(self.url) != has(self.inline)"
                            message: exactly one of url and inline must be set
                        backendRef: &providerBackend
                          description: >-
                            The backend that serves the host of the provider's URL. A host of the form
                            NAME.NAMESPACE.svc needs none.
                          type: object
                          required: [name]
                          properties: &backendFields
                            group:
                              description: The default is the group of the kind.
                              type: string
                              maxLength: 253
                            kind:
                              description: The default is Service.
                              type: string
                              enum: [Service, XBackend]
                            name: *name
                            namespace: *namespace
                            port: {type: integer, minimum: 1, maximum: 65535}
                          x-kubernetes-validations: &backendRules
                          - rule: "has(self.port) != (has(self.kind) && self.kind == 'XBackend')"
                            message: a Service needs a port, and an XBackend must not have one
                        caCertificateRefs: &authorities
                          description: >-
                            Objects in the policy's namespace whose key ca.crt has the CAs that are trusted for the
                            provider. The default is the system's CAs.
                          type: array
                          maxItems: 8
                          items:
                            type: object
                            required: [name]
                            properties:
                              group: {type: string, maxLength: 0}
                              kind:
                                description: The default is ConfigMap.
                                type: string
                                enum: [ConfigMap, Secret]
                              name: *name
                      x-kubernetes-validations:
                      - rule: "has(self.jwks) || self.issuer.startsWith('https://') || self.issuer.startsWith('http://')"
                        message: without jwks, issuer must be a URL
                      - rule: "!has(self.jwks) || !has(self.jwks.inline) || !has(self.backendRef) && !has(self.caCertificateRefs)"
                        message: backendRef and caCertificateRefs are not allowed with jwks.inline
                  from:
                    description: >-
                      Where to look for the token, in order. The default is the header Authorization with the prefix
                      "Bearer ".
                    type: array
                    minItems: 1
                    maxItems: 8
                    items: *source
                  optional:
                    description: Whether a request without a token is admitted. One with an invalid token never is.
                    type: boolean
                  forwardToken:
                    description: Whether the backend gets the token. The default is true.
                    type: boolean
                  require: &require
                    description: Rules on claims. All must hold, or the client gets 403.
                    type: array
                    maxItems: 16
                    items:
                      type: object
                      required: [claim]
                      properties:
                        claim: &claim
                          description: The name of a claim, or a path such as realm_access.roles.
                          type: string
                          minLength: 1
                          maxLength: 256
                        values:
                          description: >-
                            The claim, one of its items, or one word of scope or scp must be among these. Without them,
                            the claim only has to exist.
                          type: array
                          minItems: 1
                          maxItems: 64
                          items: *text
                  claimsToHeaders: &claimsToHeaders
                    description: Claims that the backend gets as headers. Clients cannot set these headers.
                    type: array
                    maxItems: 16
                    items:
                      type: object
                      required: [claim, header]
                      properties:
                        claim: *claim
                        header: *header
              oidc:
                description: Requires a login with OpenID Connect.
                type: object
                required: [issuer, clientID]
                properties:
                  issuer:
                    description: The provider's issuer URL, exactly as its discovery document has it.
                    type: string
                    maxLength: 2048
                    pattern: '^https?://[^\s#@/?]+(/[^\s#?]*)?$'
                  backendRef: *providerBackend
                  caCertificateRefs: *authorities
                  clientID: *text
                  clientSecretRef:
                    description: An Opaque Secret with the client's secret. A public client has none.
                    type: object
                    required: [name]
                    properties:
                      name: *name
                      namespace: *namespace
                      key:
                        description: The default is client-secret.
                        type: string
                        minLength: 1
                        maxLength: 253
                  scopes:
                    description: The default is openid, email and profile. openid is always requested.
                    type: array
                    maxItems: 32
                    items: {type: string, maxLength: 256, pattern: '^\S+$'}
                  callbackPath:
                    description: The path of the redirect URI. The default is /oauth2/callback.
                    type: string
                    maxLength: 1024
                    pattern: '^/[^/\\?#\s][^\\?#\s]*$'
                  logoutPath:
                    description: The path that ends the session. The default is /oauth2/logout.
                    type: string
                    maxLength: 1024
                    pattern: '^/[^/\\?#\s][^\\?#\s]*$'
                  afterLogoutPath:
                    description: The path on the same host to which the browser goes after a logout. The default is /.
                    type: string
                    maxLength: 1024
                    pattern: '^/([^/\\#\s][^\\#\s]*)?$'
                  cookieDomain:
                    description: The domain whose subdomains share a session. By default, each host has its own.
                    type: string
                    maxLength: 253
                    pattern: "^[-a-z0-9.]+$"
                  sessionLifetime:
                    description: The longest life of a session, from 1s to 8760h. The default is 24h.
                    type: string
                    pattern: &duration "^([0-9]{1,5}(h|m|s|ms)){1,4}$"
                  forwardAccessToken:
                    description: Whether the backend gets the access token in the header Authorization.
                    type: boolean
                  require: *require
                  claimsToHeaders: *claimsToHeaders
                x-kubernetes-validations:
                - rule: >-
                    (has(self.callbackPath) ? self.callbackPath : '/oauth2/callback') !=
                    (has(self.logoutPath) ? self.logoutPath : '/oauth2/logout')
                  message: callbackPath and logoutPath must differ
              rateLimits:
                description: Limits on the rate of requests. A request that exceeds one gets 429.
                type: array
                maxItems: 16
                items:
                  type: object
                  required: [requests]
                  properties:
                    name:
                      description: A unique name. The default is the position in the list, from 0.
                      type: string
                      maxLength: 63
                      pattern: "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"
                    requests:
                      description: The requests that are admitted in each period.
                      type: integer
                      minimum: 1
                      maximum: 1000000000
                    per:
                      description: The period. The default is 1s.
                      type: string
                      maxLength: 28
                      pattern: *duration
                      x-kubernetes-validations:
                      - rule: "duration(self) >= duration('1s') && duration(self) <= duration('24h')"
                        message: must be 1s to 24h
                    burst:
                      description: The most requests that are admitted at once after a pause. The default is requests.
                      type: integer
                      minimum: 1
                      maximum: 1000000000
                    key:
                      description: >-
                        Requests with the same key share a budget. One that lacks the header, claim or API key is
                        counted by its address.
                      type: object
                      properties:
                        type:
                          description: The default is Address.
                          type: string
                          enum: [Address, Global, Header, Claim, APIKey]
                        name: *header
                      x-kubernetes-validations:
                      - rule: "has(self.name) == (has(self.type) && self.type in ['Header', 'Claim'])"
                        message: name must be set for the types Header and Claim, and for no other
                    perRoute:
                      description: Whether each route has its own budget.
                      type: boolean
                    scope:
                      description: With Cluster, the default, all peers share a budget. With Peer, each has its own.
                      type: string
                      enum: [Cluster, Peer]
                    mode:
                      description: With Count, excess requests are counted and still admitted. The default is Enforce.
                      type: string
                      enum: [Enforce, Count]
              directResponse:
                description: Responds in place of a backend, after all restrictions have admitted the request.
                type: object
                properties:
                  status:
                    description: The default is 200.
                    type: integer
                    minimum: 200
                    maximum: 599
                  contentType: &contentType
                    description: The default is text/plain; charset=utf-8.
                    type: string
                    minLength: 1
                    maxLength: 256
                  body: &body
                    description: At most 64 KiB.
                    type: string
                    maxLength: 65536
                  headers: &headers
                    type: array
                    maxItems: 32
                    items:
                      type: object
                      required: [name, value]
                      properties:
                        name: *header
                        value: {type: string, minLength: 1, maxLength: 4096}
                x-kubernetes-validations:
                - rule: "!has(self.status) || !(self.status in [204, 205, 304]) || !has(self.body) || self.body == ''"
                  message: the statuses 204, 205 and 304 must not have a body
              compression:
                description: Compresses responses for clients that accept it.
                type: object
                properties:
                  enabled:
                    description: The default is true. Set it to false to disable the compression of a less specific policy.
                    type: boolean
                  codings:
                    description: The codings, the preferred one first. The default is zstd, br and gzip.
                    type: array
                    minItems: 1
                    maxItems: 3
                    x-kubernetes-list-type: set
                    items: {type: string, enum: [zstd, br, gzip]}
                  minSize:
                    description: Bodies that are known to be shorter than this size are not compressed. The default is 1024.
                    x-kubernetes-int-or-string: true
                    minimum: 0
                    pattern: "^[0-9]{1,10}([KMG]i)?$"
                  types:
                    description: The media types to compress, or * for all. The default is the common text types.
                    type: array
                    minItems: 1
                    maxItems: 64
                    items: {type: string, minLength: 1, maxLength: 256}
              errorPages:
                description: Replaces the bodies of error responses. The first page that covers a response is used.
                type: array
                maxItems: 16
                items:
                  type: object
                  required: [codes]
                  properties:
                    codes:
                      description: Statuses from 400 to 599, and ranges such as 500-599.
                      type: array
                      minItems: 1
                      maxItems: 32
                      items:
                        x-kubernetes-int-or-string: true
                        minimum: 400
                        maximum: 599
                        pattern: "^[45][0-9]{2}(-[45][0-9]{2})?$"
                    interceptBackend:
                      description: Whether the responses of backends are replaced too, and not only meshgate's own.
                      type: boolean
                    bodies:
                      description: The header Accept chooses one. The first is the default.
                      type: array
                      minItems: 1
                      maxItems: 4
                      items:
                        type: object
                        properties:
                          contentType: *contentType
                          body: *body
                    backendRef:
                      description: The backend that serves the page.
                      type: object
                      required: [name]
                      properties: *backendFields
                      x-kubernetes-validations: *backendRules
                  x-kubernetes-validations:
                  - rule: "has(self.bodies) != has(self.backendRef)"
                    message: exactly one of bodies and backendRef must be set
              timeouts:
                description: Timeouts for rules that do not set them. 0s disables one.
                type: object
                properties:
                  request:
                    description: From the first byte of the request to the last byte of the response.
                    type: string
                    maxLength: 28
                    pattern: *duration
                  backendRequest:
                    description: One attempt at a backend.
                    type: string
                    maxLength: 28
                    pattern: *duration
                  idle:
                    description: The longest time between two reads from a backend.
                    type: string
                    pattern: *duration
                x-kubernetes-validations:
                - rule: >-
                    !has(self.request) || !has(self.backendRequest) || duration(self.request) == duration('0s') ||
                    duration(self.backendRequest) <= duration(self.request)
                  message: backendRequest must not be longer than request
              retry:
                description: Retries for rules that have no retry of their own.
                type: object
                properties:
                  attempts:
                    description: The most retries after the first attempt.
                    type: integer
                    minimum: 0
                  codes:
                    description: The statuses that lead to a retry.
                    type: array
                    x-kubernetes-list-type: set
                    items: {type: integer, minimum: 400, maximum: 599}
                  backoff:
                    description: The delay before the first retry.
                    type: string
                    pattern: *duration
              responseHeaders:
                description: Headers that are set on all responses, or removed from them. A name may occur once.
                type: object
                properties:
                  set: *headers
                  remove:
                    type: array
                    maxItems: 32
                    items: *header
              backend:
                description: How the endpoints of backends are chosen and protected.
                type: object
                properties:
                  loadBalancing:
                    type: object
                    required: [type]
                    properties:
                      type: {type: string, enum: [LeastLoaded, RoundRobin, ConsistentHash]}
                      hashKey:
                        description: Requests with the same key go to the same endpoint.
                        type: object
                        required: [type]
                        properties:
                          type: {type: string, enum: [Header, Cookie, Query, Address]}
                          name: {type: string, maxLength: 256, pattern: "^[-A-Za-z0-9_.]+$"}
                        x-kubernetes-validations:
                        - rule: "has(self.name) == (self.type != 'Address')"
                          message: name must be set for every type but Address
                    x-kubernetes-validations:
                    - rule: "has(self.hashKey) == (self.type == 'ConsistentHash')"
                      message: hashKey must be set for the type ConsistentHash, and for no other
                  slowStart:
                    description: The time in which an endpoint that became ready reaches its full share. 0s disables it.
                    type: string
                    maxLength: 28
                    pattern: *duration
                    x-kubernetes-validations:
                    - rule: "duration(self) <= duration('1h')"
                      message: must be at most 1h
                  healthCheck:
                    description: A probe that the peer on each pod's node sends. It replaces that of a less specific policy.
                    type: object
                    properties:
                      enabled:
                        description: The default is true.
                        type: boolean
                      path:
                        description: The path of a GET request. Without it, the probe only opens a connection.
                        type: string
                        maxLength: 1024
                        pattern: '^/([^/\\#\s][^\\#\s]*)?$'
                      host:
                        description: The Host of that request. The default is the endpoint's address.
                        type: string
                        minLength: 1
                        maxLength: 259
                      statuses:
                        description: The statuses and ranges that count as healthy. The default is 200-399.
                        type: array
                        minItems: 1
                        maxItems: 32
                        items:
                          x-kubernetes-int-or-string: true
                          minimum: 200
                          maximum: 599
                          pattern: "^[2-5][0-9]{2}(-[2-5][0-9]{2})?$"
                      interval:
                        description: The time between two probes. The default is 5s.
                        type: string
                        maxLength: 28
                        pattern: *duration
                        x-kubernetes-validations: &secondToHour
                        - rule: "duration(self) >= duration('1s') && duration(self) <= duration('1h')"
                          message: must be 1s to 1h
                      timeout:
                        description: The time allowed for a probe. The default is 2s, or interval if that is shorter.
                        type: string
                        maxLength: 28
                        pattern: *duration
                      unhealthyThreshold:
                        description: The consecutive failures that make an endpoint unhealthy. The default is 2.
                        type: integer
                        minimum: 1
                        maximum: 100
                      healthyThreshold:
                        description: The consecutive successes that make it healthy again. The default is 1.
                        type: integer
                        minimum: 1
                        maximum: 100
                    x-kubernetes-validations:
                    - rule: "has(self.path) || !has(self.host) && !has(self.statuses)"
                      message: host and statuses need path
                    - rule: >-
                        !has(self.timeout) || duration(self.timeout) > duration('0s') &&
                        duration(self.timeout) <= (has(self.interval) ? duration(self.interval) : duration('5s'))
                      message: timeout must be more than 0s, and not longer than interval
                  ejection:
                    description: Takes an endpoint out of rotation after requests to it have failed.
                    type: object
                    properties:
                      consecutiveFailures:
                        description: The failures after which an endpoint is ejected. 0 disables ejection.
                        type: integer
                        minimum: 0
                        maximum: 1000
                      duration:
                        description: The length of a first ejection.
                        type: string
                        maxLength: 28
                        pattern: *duration
                        x-kubernetes-validations: *secondToHour
                      maxPercent:
                        description: The largest share of the endpoints that is ejected at once.
                        type: integer
                        minimum: 0
                        maximum: 100
                  maxRequestsPerEndpoint:
                    description: The most concurrent requests from one peer to one endpoint. 0 disables the limit.
                    type: integer
                    minimum: 0
                    maximum: 1000000
          status:
            type: object
            properties:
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
                        name: *name
                        sectionName: *name
                        port: {type: integer, minimum: 1, maximum: 65535}
                    controllerName: *name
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
