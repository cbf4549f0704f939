# Copied from manifests/base by `.ci/chart --update`. Do not edit.
# Limits what the pods of the ambient mesh reach outside the cluster.
# The schema of spec is generated from the types in node/api: see docs/contributing.md.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: egresspolicies.meshgate.dev
spec:
  group: meshgate.dev
  scope: Namespaced
  names:
    kind: EgressPolicy
    listKind: EgressPolicyList
    plural: egresspolicies
    singular: egresspolicy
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
          Lists what strict pods of the ambient mesh may reach outside the cluster. Once a policy selects a pod, it reaches
          only pods, Services, the cluster's DNS, the API server and what a rule of such a policy allows.
        type: object
        required: [spec]
        properties:
          apiVersion: {type: string}
          kind: {type: string}
          metadata: {type: object}
          spec:
            properties:
              allow:
                description: >-
                  What the pods may reach outside the cluster. Without rules, they may reach
                  nothing there.
                items:
                  properties:
                    hosts:
                      description: >-
                        DNS names in lower case. A leading `*.` stands for one or more labels. A pod
                        may reach the addresses that the cluster's DNS has given it for such a name.
                      items:
                        maxLength: 253
                        pattern: ^(\*\.)?[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                        type: string
                      maxItems: 256
                      minItems: 1
                      type: array
                    networks:
                      description: IP addresses and CIDR ranges.
                      items:
                        maxLength: 49
                        pattern: ^[0-9a-fA-F.:]+(/[0-9]{1,3})?$
                        type: string
                      maxItems: 256
                      minItems: 1
                      type: array
                    ports:
                      description: >-
                        Ports and ranges, such as `443`, `8000-8100` or `8125/udp`. Without a protocol,
                        an entry is for TCP. Without this field, the rule allows all ports of TCP and
                        UDP.
                      items:
                        maximum: 65535
                        minimum: 1
                        pattern: ^[0-9]{1,5}(-[0-9]{1,5})?(/(tcp|udp|TCP|UDP))?$
                        x-kubernetes-int-or-string: true
                      maxItems: 256
                      minItems: 1
                      type: array
                  type: object
                  x-kubernetes-validations:
                  - message: a rule needs hosts or networks
                    rule: has(self.hosts) || has(self.networks)
                maxItems: 64
                type: array
              podSelector:
                description: The pods in this namespace that the policy applies to. `{}` selects all of them.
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
            - podSelector
            type: object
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
