# Gateways have no permissions. Their service account only identifies them in the reconcilers' TokenReview.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: meshgate-gateway
automountServiceAccountToken: false
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: meshgate-reconciler
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: meshgate-reconciler
rules:
# The objects that users declare.
- apiGroups: [gateway.networking.k8s.io]
  resources:
  - backendtlspolicies
  - gatewayclasses
  - gateways
  - grpcroutes
  - httproutes
  - listenersets
  - referencegrants
  - tcproutes
  - tlsroutes
  - udproutes
  verbs: [get, list, watch]
- apiGroups: [gateway.networking.x-k8s.io]
  resources: [xbackends, xbackendtrafficpolicies, xlistenersets, xmeshes, xtelemetrypolicies]
  verbs: [get, list, watch]
- apiGroups: [meshgate.dev]
  resources: [authorizationpolicies, egresspolicies, gatewayparameters, routepolicies]
  verbs: [get, list, watch]
- apiGroups: [networking.k8s.io]
  resources: [ingresses, ingressclasses, networkpolicies]
  verbs: [get, list, watch]
- apiGroups: [policy.networking.k8s.io]
  resources: [clusternetworkpolicies]
  verbs: [get, list, watch]
- apiGroups: [certificates.k8s.io]
  resources: [clustertrustbundles]
  verbs: [get, list, watch]
# Backends. meshgate uses the list of nodes, and the addresses, service accounts and labels of pods.
- apiGroups: [""]
  resources: [namespaces, nodes, pods, services]
  verbs: [get, list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch]
- apiGroups: [multicluster.x-k8s.io]
  resources: [serviceimports]
  verbs: [get, list, watch]
- apiGroups: [inference.networking.k8s.io]
  resources: [inferencepools]
  verbs: [get, list, watch]
# Certificates, trust bundles and credentials. meshgate reads only those that other objects refer to, by name.
# Users choose the names, so the rule cannot be narrower.
- apiGroups: [""]
  resources: [configmaps, secrets]
  verbs: [get, list, watch]
# Status updates.
- apiGroups: [gateway.networking.k8s.io]
  resources:
  - backendtlspolicies/status
  - gatewayclasses/status
  - gateways/status
  - grpcroutes/status
  - httproutes/status
  - listenersets/status
  - tcproutes/status
  - tlsroutes/status
  - udproutes/status
  verbs: [patch, update]
- apiGroups: [gateway.networking.x-k8s.io]
  resources: [xbackends/status, xbackendtrafficpolicies/status, xmeshes/status, xtelemetrypolicies/status]
  verbs: [patch, update]
- apiGroups: [inference.networking.k8s.io]
  resources: [inferencepools/status]
  verbs: [patch, update]
- apiGroups: [meshgate.dev]
  resources: [authorizationpolicies/status, egresspolicies/status, routepolicies/status]
  verbs: [patch, update]
- apiGroups: [networking.k8s.io]
  resources: [ingresses/status]
  verbs: [patch, update]
# The version of the Gateway API CRDs, for the SupportedVersion condition of GatewayClasses.
- apiGroups: [apiextensions.k8s.io]
  resources: [customresourcedefinitions]
  resourceNames: [gateways.gateway.networking.k8s.io]
  verbs: [get]
# Gateway addresses: a Service and its EndpointSlices in the Gateway's namespace. The restricted
# verb is needed for endpoints that no selector chose, which here are nodes.
- apiGroups: [""]
  resources: [services]
  verbs: [create, delete, patch, update]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [create, delete, patch, update]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices/restricted]
  verbs: [create]
# Owner references from generated objects to their Gateway (needed with OwnerReferencesPermissionEnforcement).
- apiGroups: [gateway.networking.k8s.io]
  resources: [gateways/finalizers]
  verbs: [update]
# To report on a route that its standby is in use, and on a workload that it sleeps or wakes.
- apiGroups: [""]
  resources: [events]
  verbs: [create]
# To verify the tokens of joining nodes.
- apiGroups: [authentication.k8s.io]
  resources: [tokenreviews]
  verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: meshgate-reconciler
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: meshgate-reconciler
subjects:
- kind: ServiceAccount
  name: meshgate-reconciler
  namespace: meshgate-system
---
# meshgate's own objects: the Lease, the epoch, the record of Nodes, the CA and the trust bundle.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: meshgate-reconciler
rules:
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [meshgate-leader]
  verbs: [get, patch, update]
- apiGroups: [""]
  resources: [configmaps, secrets]
  verbs: [create]
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [meshgate-epoch, meshgate-nodes, meshgate-trust]
  verbs: [get, patch, update]
# The older removals of Nodes, once meshgate-nodes is full.
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [
    meshgate-nodes-1, meshgate-nodes-2, meshgate-nodes-3, meshgate-nodes-4, meshgate-nodes-5, meshgate-nodes-6,
    meshgate-nodes-7, meshgate-nodes-8, meshgate-nodes-9, meshgate-nodes-10, meshgate-nodes-11, meshgate-nodes-12,
    meshgate-nodes-13, meshgate-nodes-14, meshgate-nodes-15, meshgate-nodes-16]
  verbs: [get, patch]
# CA rotation.
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [meshgate-ca-rotation]
  verbs: [get, update]
# The condition of an outside issuer.
- apiGroups: [""]
  resources: [services/status]
  resourceNames: [meshgate-reconciler]
  verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: meshgate-reconciler
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: meshgate-reconciler
subjects:
- kind: ServiceAccount
  name: meshgate-reconciler
