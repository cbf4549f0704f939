# Access control for pods and Gateways. It follows GEP-3779 until the Gateway API has its own kind for this.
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
          Allows or denies traffic to pods or Gateways in the policy's namespace. A DENY takes precedence. Once an ALLOW
          targets a pod or Gateway, it accepts only what a rule of such a policy matches. Policies apply only to traffic that
          passes through meshgate: through Gateways, to Services that have routes, and between pods of the ambient mesh.
        type: object
        required: [spec]
        properties:
          apiVersion: {type: string}
          kind: {type: string}
          metadata: {type: object}
          spec:
            type: object
            required: [targetRefs]
            properties:
              targetRefs:
                description: The targets to protect. Either pods, by one selector, or Gateways, by name.
                type: array
                minItems: 1
                maxItems: 16
                items:
                  type: object
                  required: [kind]
                  properties:
                    group:
                      description: Empty for pods, gateway.networking.k8s.io for Gateways. Defaults to the group of the kind.
                      type: string
                      maxLength: 253
                    kind: {description: The kind of target., type: string, enum: [Pod, Gateway]}
                    name:
                      description: Name of the Gateway.
                      type: string
                      minLength: 1
                      maxLength: 253
                    selector:
                      description: Selects pods by label. An empty selector selects all pods in the namespace.
                      type: object
                      x-kubernetes-map-type: atomic
                      properties:
                        matchLabels:
                          description: Labels that a pod must have.
                          type: object
                          additionalProperties: {type: string}
                        matchExpressions:
                          description: Further conditions on labels, as in any label selector.
                          type: array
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
                  x-kubernetes-validations:
                  - rule: "self.kind == 'Pod' ? has(self.selector) && !has(self.name) : has(self.name) && !has(self.selector)"
                    message: a target of kind Pod needs a selector and no name; one of kind Gateway needs a name and no selector
                x-kubernetes-validations:
                - rule: "self.size() == 1 || self.all(target, target.kind == 'Gateway')"
                  message: a target of kind Pod must be the only entry of targetRefs
              action:
                description: The action for requests that match a rule.
                type: string
                enum: [ALLOW, DENY]
                default: ALLOW
              rules:
                description: The action applies to traffic that meets all conditions of any rule. An ALLOW without rules allows nothing.
                type: array
                maxItems: 64
                items:
                  type: object
                  properties:
                    sources:
                      description: >-
                        The clients. If omitted, any client matches; an empty list matches none. Must be omitted
                        if the policy targets Gateways, because their clients have no identity.
                      type: array
                      maxItems: 64
                      items:
                        type: object
                        required: [type]
                        properties:
                          type: {description: The kind of client., type: string, enum: [ServiceAccount, Gateway, IngressClass]}
                          serviceAccount:
                            description: Pods that run as this service account.
                            type: object
                            required: [name]
                            properties:
                              allNamespaces:
                                description: Matches in every namespace. Omit namespace then.
                                type: boolean
                              namespace:
                                description: Namespace of the service account. Defaults to the policy's namespace.
                                type: string
                                minLength: 1
                                maxLength: 63
                              name:
                                description: Name of the service account, or * for all in the namespace.
                                type: string
                                minLength: 1
                                maxLength: 253
                          gateway:
                            description: Traffic through this Gateway.
                            type: object
                            required: [name]
                            properties:
                              allNamespaces:
                                description: Matches in every namespace. Omit namespace then.
                                type: boolean
                              namespace:
                                description: Namespace of the Gateway. Defaults to the policy's namespace.
                                type: string
                                minLength: 1
                                maxLength: 63
                              name:
                                description: Name of the Gateway, or * for all in the namespace.
                                type: string
                                minLength: 1
                                maxLength: 253
                          ingressClass:
                            description: Traffic through the Ingresses of this class.
                            type: object
                            required: [name]
                            properties:
                              name:
                                description: Name of meshgate's IngressClass, or * for all.
                                type: string
                                minLength: 1
                                maxLength: 253
                        x-kubernetes-validations:
                        - rule: >-
                            has(self.serviceAccount) == (self.type == 'ServiceAccount') && has(self.gateway) == (self.type == 'Gateway') &&
                            has(self.ingressClass) == (self.type == 'IngressClass')
                          message: a source must set the field that its type names, and no other
                    notSources:
                      description: The clients that are left out. A client without an identity is never among them.
                      type: array
                      minItems: 1
                      maxItems: 64
                      items:
                        type: object
                        required: [type]
                        properties:
                          type: {description: The kind of client., type: string, enum: [ServiceAccount, Gateway, IngressClass]}
                          serviceAccount:
                            description: Pods that run as this service account.
                            type: object
                            required: [name]
                            properties:
                              allNamespaces:
                                description: Matches in every namespace. Omit namespace then.
                                type: boolean
                              namespace:
                                description: Namespace of the service account. Defaults to the policy's namespace.
                                type: string
                                minLength: 1
                                maxLength: 63
                              name:
                                description: Name of the service account, or * for all in the namespace.
                                type: string
                                minLength: 1
                                maxLength: 253
                          gateway:
                            description: Traffic through this Gateway.
                            type: object
                            required: [name]
                            properties:
                              allNamespaces:
                                description: Matches in every namespace. Omit namespace then.
                                type: boolean
                              namespace:
                                description: Namespace of the Gateway. Defaults to the policy's namespace.
                                type: string
                                minLength: 1
                                maxLength: 63
                              name:
                                description: Name of the Gateway, or * for all in the namespace.
                                type: string
                                minLength: 1
                                maxLength: 253
                          ingressClass:
                            description: Traffic through the Ingresses of this class.
                            type: object
                            required: [name]
                            properties:
                              name:
                                description: Name of meshgate's IngressClass, or * for all.
                                type: string
                                minLength: 1
                                maxLength: 253
                        x-kubernetes-validations:
                        - rule: >-
                            has(self.serviceAccount) == (self.type == 'ServiceAccount') && has(self.gateway) == (self.type == 'Gateway') &&
                            has(self.ingressClass) == (self.type == 'IngressClass')
                          message: a source must set the field that its type names, and no other
                    networkAttributes:
                      description: Conditions on the connection.
                      type: object
                      properties:
                        ports:
                          description: Destination ports. For pods, the pod's ports, not the Service's. For Gateways, listener ports.
                          type: array
                          maxItems: 64
                          items: {type: integer, format: int32, minimum: 1, maximum: 65535}
                        notPorts:
                          description: The ports that are left out.
                          type: array
                          maxItems: 64
                          items: {type: integer, format: int32, minimum: 1, maximum: 65535}
                    httpAttributes:
                      description: >-
                        Conditions on the HTTP request. A gRPC call has the method POST and the path /package.Service/Method.
                        Traffic that is not read as HTTP never matches in an ALLOW, and always in a DENY.
                      type: object
                      properties:
                        methods:
                          description: Request methods.
                          type: array
                          maxItems: 9
                          items: {type: string, enum: [GET, HEAD, POST, PUT, DELETE, CONNECT, OPTIONS, TRACE, PATCH]}
                        notMethods:
                          description: The methods that are left out.
                          type: array
                          maxItems: 9
                          items: {type: string, enum: [GET, HEAD, POST, PUT, DELETE, CONNECT, OPTIONS, TRACE, PATCH]}
                        paths:
                          description: Request paths. For pods, as the pod receives them. For Gateways, as the client sends them.
                          type: array
                          maxItems: 64
                          items:
                            type: object
                            required: [value]
                            properties:
                              type: {description: How the path is compared., type: string, enum: [PathPrefix, Exact], default: PathPrefix}
                              value: {description: The path or prefix., type: string, minLength: 1, maxLength: 1024, pattern: "^/"}
                        notPaths:
                          description: The paths that are left out.
                          type: array
                          maxItems: 64
                          items:
                            type: object
                            required: [value]
                            properties:
                              type: {description: How the path is compared., type: string, enum: [PathPrefix, Exact], default: PathPrefix}
                              value: {description: The path or prefix., type: string, minLength: 1, maxLength: 1024, pattern: "^/"}
                        headers:
                          description: Request headers, all of which must match.
                          type: array
                          maxItems: 64
                          items:
                            type: object
                            required: [name]
                            properties:
                              name: {description: Any header but Host and those that describe the connection., type: string, minLength: 1, maxLength: 256}
                              value: {description: Its exact value., type: string, minLength: 1, maxLength: 4096}
                              present: {description: Whether the request has it., type: boolean}
                            x-kubernetes-validations:
                            - rule: has(self.value) != has(self.present)
                              message: exactly one of value and present must be set
                        notHeaders:
                          description: Request headers, none of which may match.
                          type: array
                          maxItems: 64
                          items:
                            type: object
                            required: [name]
                            properties:
                              name: {description: Any header but Host and those that describe the connection., type: string, minLength: 1, maxLength: 256}
                              value: {description: Its exact value., type: string, minLength: 1, maxLength: 4096}
                              present: {description: Whether the request has it., type: boolean}
                            x-kubernetes-validations:
                            - rule: has(self.value) != has(self.present)
                              message: exactly one of value and present must be set
            x-kubernetes-validations:
            - rule: "!has(self.rules) || self.targetRefs.all(target, target.kind == 'Pod') || self.rules.all(rule, !has(rule.sources) && !has(rule.notSources))"
              message: rules for Gateways must not set sources or notSources, because their clients have no identity
            - rule: "self.action != 'DENY' || has(self.rules) && self.rules.size() > 0"
              message: a DENY needs at least one rule; the rule {} denies everything
            - rule: >-
                self.action != 'DENY' || !has(self.rules) || self.rules.all(rule, !has(rule.httpAttributes) ||
                has(rule.networkAttributes) && has(rule.networkAttributes.ports) && rule.networkAttributes.ports.size() > 0)
              message: a DENY with httpAttributes must name ports in networkAttributes.ports
          status:
            type: object
            properties:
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
