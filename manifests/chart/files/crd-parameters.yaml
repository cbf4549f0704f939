# Copied from manifests/base by `.ci/chart --update`. Do not edit.
# The target of a parametersRef in a GatewayClass, Gateway or IngressClass that meshgate manages.
# The schema of spec is generated from the types in node/api: see docs/contributing.md.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: gatewayparameters.meshgate.dev
spec:
  group: meshgate.dev
  scope: Namespaced
  names:
    kind: GatewayParameters
    listKind: GatewayParametersList
    plural: gatewayparameters
    singular: gatewayparameters
    categories: [gateway-api]
  versions:
  - name: v1alpha1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        description: >-
          Settings for Gateways. A Gateway refers to them in spec.infrastructure.parametersRef. A GatewayClass refers to
          them in spec.parametersRef, which applies them to all its Gateways. If both set a field, the Gateway's value
          wins. If neither does, meshgate's configuration applies. An IngressClass refers to them in spec.parameters.
        type: object
        properties:
          apiVersion: {type: string}
          kind: {type: string}
          metadata: {type: object}
          spec:
            properties:
              accessLog:
                description: >-
                  Whether the Gateway's requests are logged, if meshgate is configured with an
                  access log.
                type: boolean
              accessLogFields:
                description: >-
                  The fields of the access log for the Gateway's HTTP requests, in order. A name
                  such as http_referer or http_x_request_id stands for a request header. By
                  default, a line has all fields and no such header.
                items:
                  maxLength: 128
                  type: string
                maxItems: 64
                type: array
              allowHiddenDotSegments:
                description: >-
                  Whether a path may hide a dot segment, as in a%2F..%2Fb or ..;x. By default it
                  gets 400. If true, it is forwarded unless it could lead around an access rule or
                  out of a rewritten prefix. The backend must then guard against path traversal
                  itself. A change applies to new connections.
                type: boolean
              defaultPolicy:
                description: >-
                  A RoutePolicy that applies to all routes of the Gateways or Ingresses that use
                  these parameters. If a class and its Gateway both have one, both apply. While it
                  does not exist, all requests get 500.
                properties:
                  name:
                    description: Its name. It is in the namespace of this object.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - name
                type: object
              externalBackends:
                description: >-
                  Allows backends outside the cluster. It applies only in the parameters of a
                  GatewayClass or an IngressClass.
                properties:
                  allowedRanges:
                    description: >-
                      Address ranges that are allowed although they are loopback, link-local,
                      metadata, multicast or node addresses. The addresses of known pods and Services are
                      never allowed.
                    items:
                      maxLength: 49
                      type: string
                    maxItems: 64
                    type: array
                  enabled:
                    description: >-
                      Whether ExternalName Services, XBackends and mirror targets outside the cluster
                      are allowed, and whether an auth-url or an identity provider may have a private
                      address.
                    type: boolean
                type: object
              forwardClientCertificate:
                description: >-
                  What backends get of a client certificate that a listener has verified (RFC
                  9440). Leaf sets the Client-Cert header, and Chain also sets Client-Cert-Chain. With
                  either, these headers are removed from every client's requests. The default is
                  Disabled. A change applies to new connections.
                enum:
                - Disabled
                - Leaf
                - Chain
                type: string
              generateRequestID:
                description: >-
                  Whether each HTTP request gets a random X-Request-ID before it is routed. It
                  replaces a client's value, but not that of a trusted proxy. A change applies to new
                  connections.
                type: boolean
              headerRegexMatch:
                description: >-
                  How the regular expressions in header matches of HTTPRoutes and GRPCRoutes
                  apply. Partial, the default, matches anywhere in the value. Full must match the whole
                  value, as Argo Rollouts expects.
                enum:
                - Partial
                - Full
                type: string
              http3:
                description: >-
                  If false, HTTP/3 is not advertised and the Service gets no UDP port for it, for
                  load balancers that cannot mix TCP and UDP. It has an effect only if meshgate is
                  configured with http3.
                type: boolean
              ingress:
                description: >-
                  Settings for all Ingresses of the IngressClass that names this object. They
                  replace the flags of an ingress-nginx controller. The objects may be in any
                  namespace and need no ReferenceGrant.
                properties:
                  authServices:
                    description: The Services that the auth-url annotation may name from any namespace.
                    items:
                      properties:
                        name:
                          description: Its name.
                          maxLength: 253
                          minLength: 1
                          type: string
                        namespace:
                          description: Its namespace. The default is that of this object.
                          maxLength: 63
                          type: string
                      required:
                      - name
                      type: object
                    maxItems: 64
                    type: array
                  configMap:
                    description: >-
                      The ConfigMap of an ingress-nginx controller (--configmap). Its keys apply as
                      they did there.
                    properties:
                      name:
                        description: Its name.
                        maxLength: 253
                        minLength: 1
                        type: string
                      namespace:
                        description: Its namespace. The default is that of this object.
                        maxLength: 63
                        type: string
                    required:
                    - name
                    type: object
                  defaultBackend:
                    description: >-
                      The Service for requests that match no path, and for error pages
                      (--default-backend-service).
                    properties:
                      name:
                        description: Its name.
                        maxLength: 253
                        minLength: 1
                        type: string
                      namespace:
                        description: Its namespace. The default is that of this object.
                        maxLength: 63
                        type: string
                    required:
                    - name
                    type: object
                  defaultCertificate:
                    description: >-
                      The TLS Secret for hosts that have no certificate, and for clients that send no
                      server name (--default-ssl-certificate).
                    properties:
                      name:
                        description: Its name.
                        maxLength: 253
                        minLength: 1
                        type: string
                      namespace:
                        description: Its namespace. The default is that of this object.
                        maxLength: 63
                        type: string
                    required:
                    - name
                    type: object
                  movedHosts:
                    description: >-
                      Hosts that a Gateway serves at this class's address, in place of the Ingresses.
                      They move without a change of DNS, and move back when they are removed from the
                      list.
                    properties:
                      gateway:
                        description: The name of a Gateway in the namespace of these parameters.
                        maxLength: 253
                        minLength: 1
                        type: string
                      hosts:
                        description: The hosts as Ingresses name them. * stands for the rules without a host.
                        items:
                          maxLength: 253
                          minLength: 1
                          type: string
                        maxItems: 10000
                        type: array
                    required:
                    - gateway
                    type: object
                  sslPassthrough:
                    description: >-
                      Whether the ssl-passthrough annotation applies. The default is true. Set it to
                      false if the controller ran without --enable-ssl-passthrough.
                    type: boolean
                  tcpServices:
                    description: The ConfigMap that maps TCP ports to Services (--tcp-services-configmap).
                    properties:
                      name:
                        description: Its name.
                        maxLength: 253
                        minLength: 1
                        type: string
                      namespace:
                        description: Its namespace. The default is that of this object.
                        maxLength: 63
                        type: string
                    required:
                    - name
                    type: object
                  tlsOffloaded:
                    description: >-
                      Whether the load balancer terminates TLS. Port 443 then takes plain HTTP, and
                      its requests count as HTTPS. Client certificates and ssl-passthrough cannot work
                      there.
                    type: boolean
                  udpServices:
                    description: The ConfigMap that maps UDP ports to Services (--udp-services-configmap).
                    properties:
                      name:
                        description: Its name.
                        maxLength: 253
                        minLength: 1
                        type: string
                      namespace:
                        description: Its namespace. The default is that of this object.
                        maxLength: 63
                        type: string
                    required:
                    - name
                    type: object
                type: object
              networkPolicy:
                description: >-
                  Applies the ingress rules of NetworkPolicies to the Gateway's traffic, as if it
                  came from a pod with these labels. The class's value takes precedence over a
                  Gateway's own.
                properties:
                  namespaceLabels:
                    additionalProperties:
                      type: string
                    description: >-
                      The labels of that pod's namespace, with its name in
                      kubernetes.io/metadata.name.
                    type: object
                  podLabels:
                    additionalProperties:
                      type: string
                    description: The labels of that pod.
                    type: object
                type: object
              nodeSelector:
                description: >-
                  Limits the Gateway to the nodes with these labels. Only they listen, and hold
                  its keys. A node must match the selectors of both the Gateway and its class.
                properties:
                  matchExpressions:
                    description: Further conditions on labels, as in any label selector.
                    items:
                      properties:
                        key:
                          description: The name of the label.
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
                            type: string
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
                    description: Labels that a node must have.
                    type: object
                type: object
                x-kubernetes-map-type: atomic
                x-kubernetes-validations:
                - message: nodeSelector needs matchLabels or matchExpressions; to select all nodes, omit it
                  rule: >-
                    has(self.matchLabels) && size(self.matchLabels) > 0 ||
                    has(self.matchExpressions) && size(self.matchExpressions) > 0
              preserveHeaderCase:
                description: >-
                  Whether header names keep their case between HTTP/1.1 clients and HTTP/1.1
                  backends. By default they are sent in lower case. A change applies to new connections.
                type: boolean
              proxyProtocol:
                description: >-
                  Whether TCP connections start with a PROXY protocol header (version 1 or 2). It
                  replaces the peers' proxyProtocolFrom for this Gateway. A change applies to new
                  connections.
                properties:
                  from:
                    description: >-
                      Address ranges that the mode applies to; by default, all addresses. A client in
                      these ranges can claim any client address. From other addresses, no header is
                      read.
                    items:
                      maxLength: 49
                      type: string
                    maxItems: 64
                    minItems: 1
                    type: array
                  mode:
                    description: >-
                      Required closes a connection without the header. Optional also serves it,
                      except on TCP listeners, where the client may send nothing. Disabled never reads a
                      header.
                    enum:
                    - Required
                    - Optional
                    - Disabled
                    type: string
                required:
                - mode
                type: object
              service:
                description: >-
                  The Service that meshgate creates for the Gateway. Applies only if
                  gatewayAddresses uses the mode service.
                properties:
                  annotations:
                    additionalProperties:
                      maxLength: 4096
                      type: string
                    description: >-
                      Annotations of the Service, merged like the labels. Most load balancers are
                      configured with them.
                    maxProperties: 64
                    type: object
                  externalTrafficPolicy:
                    description: >-
                      Local, the default, sends traffic to the nodes that serve the Gateway and
                      preserves client addresses. Use Cluster for load balancers that cannot select nodes;
                      client addresses are then lost.
                    enum:
                    - Local
                    - Cluster
                    type: string
                  keepWithoutIngresses:
                    description: >-
                      For an IngressClass. Keeps the Service, with the ports 80 and 443, and so its
                      address, while the class has no Ingress.
                    type: boolean
                  labels:
                    additionalProperties:
                      maxLength: 63
                      type: string
                    description: >-
                      Labels of the Service. They are merged with those of the class and of the
                      Gateway's spec.infrastructure, which wins.
                    maxProperties: 64
                    type: object
                  loadBalancerClass:
                    description: >-
                      The load balancer implementation to use. This field of a Service is immutable,
                      so a change recreates the Service, which may get a different address.
                    maxLength: 253
                    pattern: ^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9.]*[A-Za-z0-9])?$
                    type: string
                  loadBalancerIP:
                    description: >-
                      The address to request from the load balancer, unless the Gateway has
                      spec.addresses. Gateways do not inherit it from their class.
                    maxLength: 45
                    type: string
                  loadBalancerSourceRanges:
                    description: >-
                      Address ranges of the clients that the load balancer admits. An empty list
                      admits all.
                    items:
                      maxLength: 49
                      type: string
                    maxItems: 64
                    type: array
                  name:
                    description: >-
                      The Service's name. No other Service in the namespace may have it. A change
                      replaces the Service, which may get a different address. Gateways do not inherit it
                      from their class.
                    maxLength: 63
                    pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                    type: string
                  type:
                    description: >-
                      LoadBalancer publishes the load balancer's address, NodePort the addresses of
                      the nodes, and ClusterIP the cluster IP.
                    enum:
                    - LoadBalancer
                    - ClusterIP
                    - NodePort
                    type: string
                type: object
                x-kubernetes-validations:
                - message: loadBalancerClass is not allowed with the types ClusterIP and NodePort
                  rule: "!has(self.loadBalancerClass) || !has(self.type) || self.type == 'LoadBalancer'"
                - message: loadBalancerIP is not allowed with the types ClusterIP and NodePort
                  rule: "!has(self.loadBalancerIP) || !has(self.type) || self.type == 'LoadBalancer'"
                - message: loadBalancerSourceRanges is not allowed with the types ClusterIP and NodePort
                  rule: "!has(self.loadBalancerSourceRanges) || size(self.loadBalancerSourceRanges) == 0 || !has(self.type) || self.type == 'LoadBalancer'"
              timeouts:
                description: >-
                  Timeouts for client connections, each at least 1s. A change applies to new
                  connections.
                properties:
                  idle:
                    description: How long an idle connection stays open before or between requests.
                    pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                    type: string
                  requestHeaders:
                    description: Maximum time for a request's headers, and for a new connection's first bytes.
                    pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                    type: string
                type: object
              trustedHops:
                description: >-
                  The number of proxies in front of the Gateway that add to X-Forwarded-For. The
                  client is that many entries from its end. It needs trustedProxies, which then
                  only has to contain the nearest proxy.
                maximum: 16
                minimum: 1
                type: integer
              trustedProxies:
                description: >-
                  Address ranges of the proxies in front of the Gateway. Their X-Forwarded
                  headers are trusted and appended to; those of all other clients are removed. An empty
                  list trusts no one. A change applies to new connections.
                items:
                  maxLength: 49
                  type: string
                maxItems: 64
                type: array
            type: object
