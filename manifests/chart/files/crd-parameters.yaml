# Copied from manifests/base by `.ci/chart --update`. Do not edit.
# The target of a parametersRef in a GatewayClass, Gateway or IngressClass that meshgate manages.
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
            type: object
            properties:
              service:
                description: >-
                  The Service that meshgate creates for the Gateway. Applies only if gatewayAddresses uses the mode service.
                type: object
                properties:
                  type:
                    description: >-
                      LoadBalancer publishes the load balancer's address, NodePort the addresses of the nodes, and ClusterIP
                      the cluster IP.
                    type: string
                    enum: [LoadBalancer, ClusterIP, NodePort]
                  name:
                    description: >-
                      The Service's name. No other Service in the namespace may have it. A change replaces the Service, which
                      may get a different address. Gateways do not inherit it from their class.
                    type: string
                    maxLength: 63
                    pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                  labels:
                    description: >-
                      Labels of the Service. They are merged with those of the class and of the Gateway's spec.infrastructure,
                      which wins.
                    type: object
                    maxProperties: 64
                    additionalProperties: {type: string, maxLength: 63}
                  annotations:
                    description: Annotations of the Service, merged like the labels. Most load balancers are configured with them.
                    type: object
                    maxProperties: 64
                    additionalProperties: {type: string, maxLength: 4096}
                  loadBalancerIP:
                    description: >-
                      The address to request from the load balancer, unless the Gateway has spec.addresses. Gateways do not
                      inherit it from their class.
                    type: string
                    maxLength: 45
                  loadBalancerSourceRanges:
                    description: Address ranges of the clients that the load balancer admits. An empty list admits all.
                    type: array
                    maxItems: 64
                    items: {type: string, maxLength: 49}
                  keepWithoutIngresses:
                    description: >-
                      For an IngressClass. Keeps the Service, with the ports 80 and 443, and so its address, while the class
                      has no Ingress.
                    type: boolean
                  loadBalancerClass:
                    description: >-
                      The load balancer implementation to use. This field of a Service is immutable, so a change
                      recreates the Service, which may get a different address.
                    type: string
                    maxLength: 253
                    pattern: ^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9.]*[A-Za-z0-9])?$
                  externalTrafficPolicy:
                    description: >-
                      Local, the default, sends traffic to the nodes that serve the Gateway and preserves client addresses.
                      Use Cluster for load balancers that cannot select nodes; client addresses are then lost.
                    type: string
                    enum: [Local, Cluster]
                x-kubernetes-validations:
                - rule: "!has(self.loadBalancerClass) || !has(self.type) || self.type == 'LoadBalancer'"
                  message: loadBalancerClass is not allowed with the types ClusterIP and NodePort
                - rule: "!has(self.loadBalancerIP) || !has(self.type) || self.type == 'LoadBalancer'"
                  message: loadBalancerIP is not allowed with the types ClusterIP and NodePort
                - rule: "!has(self.loadBalancerSourceRanges) || size(self.loadBalancerSourceRanges) == 0 || !has(self.type) || self.type == 'LoadBalancer'"
                  message: loadBalancerSourceRanges is not allowed with the types ClusterIP and NodePort
              proxyProtocol:
                description: >-
                  Whether TCP connections start with a PROXY protocol header (version 1 or 2). It replaces the peers'
                  proxyProtocolFrom for this Gateway. A change applies to new connections.
                type: object
                required: [mode]
                properties:
                  mode:
                    description: >-
                      Required closes a connection without the header. Optional also serves it, except on TCP listeners,
                      where the client may send nothing. Disabled never reads a header.
                    type: string
                    enum: [Required, Optional, Disabled]
                  from:
                    description: >-
                      Address ranges that the mode applies to; by default, all addresses. A client in these ranges can
                      claim any client address. From other addresses, no header is read.
                    type: array
                    minItems: 1
                    maxItems: 64
                    items: {type: string, maxLength: 49}
              defaultPolicy:
                description: >-
                  A RoutePolicy that applies to all routes of the Gateways or Ingresses that use these parameters. If a
                  class and its Gateway both have one, both apply. While it does not exist, all requests get 500.
                type: object
                required: [name]
                properties:
                  name:
                    description: Its name. It is in the namespace of this object.
                    type: string
                    minLength: 1
                    maxLength: 253
              externalBackends:
                description: >-
                  Allows backends outside the cluster. It applies only in the parameters of a GatewayClass or an
                  IngressClass.
                type: object
                properties:
                  allowedRanges:
                    description: >-
                      Address ranges that are allowed although they are loopback, link-local, metadata, multicast or node
                      addresses. The addresses of known pods and Services are never allowed.
                    type: array
                    maxItems: 64
                    items: {type: string, maxLength: 49}
                  enabled:
                    description: >-
                      Whether ExternalName Services, XBackends and mirror targets outside the cluster are allowed, and
                      whether an auth-url or an identity provider may have a private address.
                    type: boolean
              headerRegexMatch:
                description: >-
                  How the regular expressions in header matches of HTTPRoutes and GRPCRoutes apply. Partial, the default,
                  matches anywhere in the value. Full must match the whole value, as Argo Rollouts expects.
                type: string
                enum: [Partial, Full]
              http3:
                description: >-
                  If false, HTTP/3 is not advertised and the Service gets no UDP port for it, for load balancers that cannot
                  mix TCP and UDP. It has an effect only if meshgate is configured with http3.
                type: boolean
              allowHiddenDotSegments:
                description: >-
                  Whether a path may hide a dot segment, as in a%2F..%2Fb or ..;x. By default it gets 400. If true, it is
                  forwarded unless it could lead around an access rule or out of a rewritten prefix. The backend must then
                  guard against path traversal itself. A change applies to new connections.
                type: boolean
              ingress:
                description: >-
                  Settings for all Ingresses of the IngressClass that names this object. They replace the flags of an
                  ingress-nginx controller. The objects may be in any namespace and need no ReferenceGrant.
                type: object
                properties:
                  authServices:
                    description: >-
                      The Services that the auth-url annotation may name from any namespace.
                    type: array
                    maxItems: 64
                    items:
                      type: object
                      required: [name]
                      properties:
                        name:
                          description: Its name.
                          type: string
                          minLength: 1
                          maxLength: 253
                        namespace:
                          description: Its namespace. The default is that of this object.
                          type: string
                          maxLength: 63
                  configMap:
                    description: >-
                      The ConfigMap of an ingress-nginx controller (--configmap). Its keys apply as they did there.
                    type: object
                    required: [name]
                    properties:
                      name:
                        description: Its name.
                        type: string
                        minLength: 1
                        maxLength: 253
                      namespace:
                        description: Its namespace. The default is that of this object.
                        type: string
                        maxLength: 63
                  defaultBackend:
                    description: >-
                      The Service for requests that match no path, and for error pages (--default-backend-service).
                    type: object
                    required: [name]
                    properties:
                      name:
                        description: Its name.
                        type: string
                        minLength: 1
                        maxLength: 253
                      namespace:
                        description: Its namespace. The default is that of this object.
                        type: string
                        maxLength: 63
                  sslPassthrough:
                    description: >-
                      Whether the ssl-passthrough annotation applies. The default is true. Set it to false if the
                      controller ran without --enable-ssl-passthrough.
                    type: boolean
                  movedHosts:
                    description: >-
                      Hosts that a Gateway serves at this class's address, in place of the Ingresses. They move without a
                      change of DNS, and move back when they are removed from the list.
                    type: object
                    required: [gateway]
                    properties:
                      gateway:
                        description: The name of a Gateway in the namespace of these parameters.
                        type: string
                        minLength: 1
                        maxLength: 253
                      hosts:
                        description: The hosts as Ingresses name them. * stands for the rules without a host.
                        type: array
                        maxItems: 10000
                        items:
                          type: string
                          minLength: 1
                          maxLength: 253
                  tlsOffloaded:
                    description: >-
                      Whether the load balancer terminates TLS. Port 443 then takes plain HTTP, and its requests count as
                      HTTPS. Client certificates and ssl-passthrough cannot work there.
                    type: boolean
                  defaultCertificate:
                    description: >-
                      The TLS Secret for hosts that have no certificate, and for clients that send no server name
                      (--default-ssl-certificate).
                    type: object
                    required: [name]
                    properties:
                      name:
                        description: Its name.
                        type: string
                        minLength: 1
                        maxLength: 253
                      namespace:
                        description: Its namespace. The default is that of this object.
                        type: string
                        maxLength: 63
                  tcpServices:
                    description: >-
                      The ConfigMap that maps TCP ports to Services (--tcp-services-configmap).
                    type: object
                    required: [name]
                    properties:
                      name:
                        description: Its name.
                        type: string
                        minLength: 1
                        maxLength: 253
                      namespace:
                        description: Its namespace. The default is that of this object.
                        type: string
                        maxLength: 63
                  udpServices:
                    description: >-
                      The ConfigMap that maps UDP ports to Services (--udp-services-configmap).
                    type: object
                    required: [name]
                    properties:
                      name:
                        description: Its name.
                        type: string
                        minLength: 1
                        maxLength: 253
                      namespace:
                        description: Its namespace. The default is that of this object.
                        type: string
                        maxLength: 63
              forwardClientCertificate:
                description: >-
                  What backends get of a client certificate that a listener has verified (RFC 9440). Leaf sets the
                  Client-Cert header, and Chain also sets Client-Cert-Chain. With either, these headers are removed from
                  every client's requests. The default is Disabled. A change applies to new connections.
                type: string
                enum: [Disabled, Leaf, Chain]
              preserveHeaderCase:
                description: >-
                  Whether header names keep their case between HTTP/1.1 clients and HTTP/1.1 backends. By default they are
                  sent in lower case. A change applies to new connections.
                type: boolean
              trustedProxies:
                description: >-
                  Address ranges of the proxies in front of the Gateway. Their X-Forwarded headers are trusted and
                  appended to; those of all other clients are removed. An empty list trusts no one. A change applies to
                  new connections.
                type: array
                maxItems: 64
                items: {type: string, maxLength: 49}
              nodeSelector:
                description: >-
                  Limits the Gateway to the nodes with these labels. Only they listen, and hold its keys. A node must match
                  the selectors of both the Gateway and its class.
                type: object
                x-kubernetes-map-type: atomic
                properties:
                  matchLabels:
                    description: Labels that a node must have.
                    type: object
                    additionalProperties: {type: string}
                  matchExpressions:
                    description: Further conditions on labels, as in any label selector.
                    type: array
                    maxItems: 32
                    items:
                      type: object
                      required: [key, operator]
                      properties:
                        key: {description: The name of the label., type: string}
                        operator: {description: How the label is compared., type: string, enum: [In, NotIn, Exists, DoesNotExist]}
                        values:
                          description: The values for In and NotIn.
                          type: array
                          items: {type: string}
              networkPolicy:
                description: >-
                  Applies the ingress rules of NetworkPolicies to the Gateway's traffic, as if it came from a pod with these
                  labels. The class's value takes precedence over a Gateway's own.
                type: object
                properties:
                  namespaceLabels:
                    description: The labels of that pod's namespace, with its name in kubernetes.io/metadata.name.
                    type: object
                    additionalProperties: {type: string}
                  podLabels:
                    description: The labels of that pod.
                    type: object
                    additionalProperties: {type: string}
              trustedHops:
                description: >-
                  The number of proxies in front of the Gateway that add to X-Forwarded-For. The client is that many entries
                  from its end. It needs trustedProxies, which then only has to contain the nearest proxy.
                type: integer
                minimum: 1
                maximum: 16
              accessLog:
                description: Whether the Gateway's requests are logged, if meshgate is configured with an access log.
                type: boolean
              accessLogFields:
                description: >-
                  The fields of the access log for the Gateway's HTTP requests, in order. A name such as http_referer or
                  http_x_request_id stands for a request header. By default, a line has all fields and no such header.
                type: array
                maxItems: 64
                items: {type: string, maxLength: 128}
              timeouts:
                description: Timeouts for client connections, each at least 1s. A change applies to new connections.
                type: object
                properties:
                  requestHeaders:
                    description: Maximum time from the first byte of a request to the end of its headers.
                    type: string
                    pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                  idle:
                    description: How long an idle connection stays open between requests.
                    type: string
                    pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
