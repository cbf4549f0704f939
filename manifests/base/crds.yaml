# The target of a parametersRef in a GatewayClass or Gateway that meshgate manages.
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
          wins. If neither does, meshgate's configuration applies.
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
                    description: LoadBalancer, or ClusterIP for a Gateway that is reachable only inside the cluster.
                    type: string
                    enum: [LoadBalancer, ClusterIP]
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
                  message: loadBalancerClass is not allowed with the type ClusterIP
              trustedProxies:
                description: >-
                  Address ranges of the proxies in front of the Gateway. Their X-Forwarded headers are trusted and
                  appended to; those of all other clients are removed. An empty list trusts no one. A change applies to
                  new connections.
                type: array
                maxItems: 64
                items: {type: string, maxLength: 49}
              accessLog:
                description: Whether the Gateway's requests are logged, if meshgate is configured with an access log.
                type: boolean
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
