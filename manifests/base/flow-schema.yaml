# A leader that cannot renew its Lease within 7 s steps down. Without this, the API server queues the renewals with the
# requests of all workloads, and with the reconcilers' own lists and status updates.
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata:
  name: meshgate-leader-election
spec:
  priorityLevelConfiguration:
    name: leader-election
  # After the schemas for Kubernetes' own elections, and before those that cover a whole account or namespace.
  matchingPrecedence: 250
  distinguisherMethod:
    type: ByUser
  rules:
  - subjects:
    - kind: ServiceAccount
      serviceAccount: {name: meshgate-reconciler, namespace: meshgate-system}
    resourceRules:
    - apiGroups: [coordination.k8s.io]
      resources: [leases]
      namespaces: [meshgate-system]
      verbs: [create, get, update]
    # Some renewals first read the epoch. A FlowSchema cannot name single objects.
    - apiGroups: [""]
      resources: [configmaps]
      namespaces: [meshgate-system]
      verbs: [create, get, update]
