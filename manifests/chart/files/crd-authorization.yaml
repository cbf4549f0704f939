# Copied from manifests/base by `.ci/chart --update`. Do not edit.
# Access control for pods and Gateways. It follows GEP-3779 until the Gateway API has its own kind for this.
# The schema of spec is generated from the types in node/api: see docs/contributing.md.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: authorizationpolicies.meshgate.dev
spec:
  group: meshgate.dev
  scope: Namespaced
  names:
    kind: AuthorizationPolicy
    listKind: AuthorizationPolicyList
    plural: authorizationpolicies
    singular: authorizationpolicy
    categories: [gateway-api]
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: >-
          Allows or denies traffic to pods or Gateways in the policy's namespace, or to IngressClasses.
          A DENY takes precedence. Once an ALLOW
          targets a pod or Gateway, it accepts only what a rule of such a policy matches. Policies apply only to traffic that
          passes through meshgate: through Gateways, to Services that have routes, and between pods of the ambient mesh.
        type: object
        required: [spec]
        properties:
          apiVersion: {type: string}
          kind: {type: string}
          metadata: {type: object}
          spec:
            properties:
              action:
                default: ALLOW
                description: The action for requests that match a rule.
                enum:
                - ALLOW
                - DENY
                type: string
              rules:
                description: >-
                  The action applies to traffic that meets all conditions of any rule. An ALLOW
                  without rules allows nothing.
                items:
                  properties:
                    httpAttributes:
                      description: >-
                        Conditions on the HTTP request. A gRPC call has the method POST and the path
                        /package.Service/Method. Traffic that is not read as HTTP never matches in an
                        ALLOW, and always in a DENY that has ports. Without ports, a Gateway's DENY applies to
                        all its HTTP and HTTPS listeners.
                      properties:
                        headers:
                          description: >-
                            Request headers, all of which must match. A header that authentication sets has
                            its verified value.
                          items:
                            properties:
                              name:
                                description: Any header but Host and those that describe the connection.
                                maxLength: 256
                                minLength: 1
                                type: string
                              present:
                                description: Whether the request has it.
                                type: boolean
                              value:
                                description: Its exact value.
                                maxLength: 4096
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                            x-kubernetes-validations:
                            - message: exactly one of value and present must be set
                              rule: has(self.value) != has(self.present)
                          maxItems: 64
                          type: array
                        hosts:
                          description: >-
                            Hostnames without a port. A leading *. stands for one or more labels. Not for
                            pods.
                          items:
                            maxLength: 253
                            pattern: ^(\*\.)?[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        methods:
                          description: Request methods.
                          items:
                            enum:
                            - GET
                            - HEAD
                            - POST
                            - PUT
                            - DELETE
                            - CONNECT
                            - OPTIONS
                            - TRACE
                            - PATCH
                            type: string
                          maxItems: 9
                          type: array
                        notHeaders:
                          description: Request headers, none of which may match.
                          items:
                            properties:
                              name:
                                description: Any header but Host and those that describe the connection.
                                maxLength: 256
                                minLength: 1
                                type: string
                              present:
                                description: Whether the request has it.
                                type: boolean
                              value:
                                description: Its exact value.
                                maxLength: 4096
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                            x-kubernetes-validations:
                            - message: exactly one of value and present must be set
                              rule: has(self.value) != has(self.present)
                          maxItems: 64
                          type: array
                        notHosts:
                          description: The hostnames that are left out. Not for pods.
                          items:
                            maxLength: 253
                            pattern: ^(\*\.)?[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                            type: string
                          maxItems: 64
                          minItems: 1
                          type: array
                        notMethods:
                          description: The methods that are left out.
                          items:
                            enum:
                            - GET
                            - HEAD
                            - POST
                            - PUT
                            - DELETE
                            - CONNECT
                            - OPTIONS
                            - TRACE
                            - PATCH
                            type: string
                          maxItems: 9
                          type: array
                        notPaths:
                          description: The paths that are left out.
                          items:
                            properties:
                              type:
                                default: PathPrefix
                                description: How the path is compared.
                                enum:
                                - PathPrefix
                                - Exact
                                type: string
                              value:
                                description: The path or prefix.
                                maxLength: 1024
                                minLength: 1
                                pattern: ^/
                                type: string
                            required:
                            - value
                            type: object
                          maxItems: 64
                          type: array
                        paths:
                          description: >-
                            Request paths. For pods, as the pod receives them. For Gateways, as the client
                            sends them.
                          items:
                            properties:
                              type:
                                default: PathPrefix
                                description: How the path is compared.
                                enum:
                                - PathPrefix
                                - Exact
                                type: string
                              value:
                                description: The path or prefix.
                                maxLength: 1024
                                minLength: 1
                                pattern: ^/
                                type: string
                            required:
                            - value
                            type: object
                          maxItems: 64
                          type: array
                      type: object
                    networkAttributes:
                      description: Conditions on the connection.
                      properties:
                        clientAddresses:
                          description: >-
                            Addresses and CIDR ranges of clients, as trusted proxies report them. Not for
                            pods.
                          items:
                            maxLength: 49
                            pattern: ^[0-9a-fA-F.:]+(/[0-9]{1,3})?$
                            type: string
                          maxItems: 1024
                          minItems: 1
                          type: array
                        notClientAddresses:
                          description: The client addresses that are left out. Not for pods.
                          items:
                            maxLength: 49
                            pattern: ^[0-9a-fA-F.:]+(/[0-9]{1,3})?$
                            type: string
                          maxItems: 1024
                          minItems: 1
                          type: array
                        notPorts:
                          description: The ports that are left out.
                          items:
                            format: int32
                            maximum: 65535
                            minimum: 1
                            type: integer
                          maxItems: 64
                          type: array
                        ports:
                          description: >-
                            Destination ports. For pods, the pod's ports, not the Service's. For Gateways,
                            listener ports.
                          items:
                            format: int32
                            maximum: 65535
                            minimum: 1
                            type: integer
                          maxItems: 64
                          type: array
                      type: object
                    notSources:
                      description: The clients that are left out. A client without an identity is never among them.
                      items:
                        properties:
                          gateway:
                            description: Traffic through this Gateway.
                            properties:
                              allNamespaces:
                                description: Matches in every namespace. Omit namespace then.
                                type: boolean
                              name:
                                description: Name of the Gateway, or * for all in the namespace.
                                maxLength: 253
                                minLength: 1
                                type: string
                              namespace:
                                description: Namespace of the Gateway. Defaults to the policy's namespace.
                                maxLength: 63
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                          ingressClass:
                            description: Traffic through the Ingresses of this class.
                            properties:
                              name:
                                description: Name of meshgate's IngressClass, or * for all.
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                          serviceAccount:
                            description: Pods that run as this service account.
                            properties:
                              allNamespaces:
                                description: Matches in every namespace. Omit namespace then.
                                type: boolean
                              name:
                                description: Name of the service account, or * for all in the namespace.
                                maxLength: 253
                                minLength: 1
                                type: string
                              namespace:
                                description: Namespace of the service account. Defaults to the policy's namespace.
                                maxLength: 63
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                          type:
                            description: The kind of client.
                            enum:
                            - ServiceAccount
                            - Gateway
                            - IngressClass
                            type: string
                        required:
                        - type
                        type: object
                        x-kubernetes-validations:
                        - message: a source must set the field that its type names, and no other
                          rule: >-
                            has(self.serviceAccount) == (self.type == 'ServiceAccount') &&
                            has(self.gateway) == (self.type == 'Gateway') && has(self.ingressClass) == (self.type ==
                            'IngressClass')
                      maxItems: 64
                      minItems: 1
                      type: array
                    sources:
                      description: >-
                        The clients. If omitted, any client matches; an empty list matches none. Must
                        be omitted if the policy targets Gateways, because their clients have no identity.
                      items:
                        properties:
                          gateway:
                            description: Traffic through this Gateway.
                            properties:
                              allNamespaces:
                                description: Matches in every namespace. Omit namespace then.
                                type: boolean
                              name:
                                description: Name of the Gateway, or * for all in the namespace.
                                maxLength: 253
                                minLength: 1
                                type: string
                              namespace:
                                description: Namespace of the Gateway. Defaults to the policy's namespace.
                                maxLength: 63
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                          ingressClass:
                            description: Traffic through the Ingresses of this class.
                            properties:
                              name:
                                description: Name of meshgate's IngressClass, or * for all.
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                          serviceAccount:
                            description: Pods that run as this service account.
                            properties:
                              allNamespaces:
                                description: Matches in every namespace. Omit namespace then.
                                type: boolean
                              name:
                                description: Name of the service account, or * for all in the namespace.
                                maxLength: 253
                                minLength: 1
                                type: string
                              namespace:
                                description: Namespace of the service account. Defaults to the policy's namespace.
                                maxLength: 63
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                          type:
                            description: The kind of client.
                            enum:
                            - ServiceAccount
                            - Gateway
                            - IngressClass
                            type: string
                        required:
                        - type
                        type: object
                        x-kubernetes-validations:
                        - message: a source must set the field that its type names, and no other
                          rule: >-
                            has(self.serviceAccount) == (self.type == 'ServiceAccount') &&
                            has(self.gateway) == (self.type == 'Gateway') && has(self.ingressClass) == (self.type ==
                            'IngressClass')
                      maxItems: 64
                      type: array
                  type: object
                maxItems: 64
                type: array
              targetRefs:
                description: >-
                  The targets to protect. Either pods, by one selector, or Gateways and
                  IngressClasses, by name. A policy for an IngressClass must be in the namespace of the
                  class's GatewayParameters, or else of the class's label
                  `meshgate.dev/policy-namespace`.
                items:
                  properties:
                    group:
                      description: >-
                        Empty for pods, gateway.networking.k8s.io for Gateways, networking.k8s.io for
                        IngressClasses. Defaults to the group of the kind.
                      maxLength: 253
                      type: string
                    kind:
                      description: The kind of target.
                      enum:
                      - Pod
                      - Gateway
                      - IngressClass
                      type: string
                    name:
                      description: Name of the Gateway or IngressClass.
                      maxLength: 253
                      minLength: 1
                      type: string
                    selector:
                      description: Selects pods by label. An empty selector selects all pods in the namespace.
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
                          type: array
                        matchLabels:
                          additionalProperties:
                            type: string
                          description: Labels that a pod must have.
                          type: object
                      type: object
                      x-kubernetes-map-type: atomic
                  required:
                  - kind
                  type: object
                  x-kubernetes-validations:
                  - message: >-
                      a target of kind Pod needs a selector and no name; any other target needs a
                      name and no selector
                    rule: "self.kind == 'Pod' ? has(self.selector) && !has(self.name) : has(self.name) && !has(self.selector)"
                maxItems: 16
                minItems: 1
                type: array
                x-kubernetes-validations:
                - message: a target of kind Pod must be the only entry of targetRefs
                  rule: self.size() == 1 || self.all(target, target.kind != 'Pod')
            required:
            - targetRefs
            type: object
            x-kubernetes-validations:
            - message: >-
                rules for Gateways must not set sources or notSources, because their clients
                have no identity
              rule: "!has(self.rules) || self.targetRefs.all(target, target.kind == 'Pod') || self.rules.all(rule, !has(rule.sources) && !has(rule.notSources))"
            - message: a DENY needs at least one rule; the rule {} denies everything
              rule: self.action != 'DENY' || has(self.rules) && self.rules.size() > 0
            - message: for pods, a DENY with httpAttributes must name ports in networkAttributes.ports
              rule: >-
                self.action != 'DENY' || !has(self.rules) || self.targetRefs.all(target,
                target.kind != 'Pod') || self.rules.all(rule, !has(rule.httpAttributes) ||
                has(rule.networkAttributes) && has(rule.networkAttributes.ports) &&
                rule.networkAttributes.ports.size() > 0)
            - message: rules for pods must not have conditions on hosts or client addresses
              rule: "!has(self.rules) || self.targetRefs.all(target, target.kind != 'Pod') || self.rules.all(rule, (!has(rule.httpAttributes) || !has(rule.httpAttributes.hosts) && !has(rule.httpAttributes.notHosts)) && (!has(rule.networkAttributes) || !has(rule.networkAttributes.clientAddresses) && !has(rule.networkAttributes.notClientAddresses)))"
          status:
            type: object
            properties:
              fieldsIntact:
                description: Set beside the condition NeedsCurrentCRD. An older CRD drops it, together with the hosts and client addresses of the rules.
                type: boolean
              conditions:
                type: array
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
