{{- /* manifests/base/rbac.yaml gives the reasons for these fields. */ -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: meshgate-gateway
  {{- include "meshgate.metadata" . | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: meshgate-reconciler
  {{- include "meshgate.metadata" . | nindent 2 }}
{{- if include "meshgate.createsRoles" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: meshgate-reconciler
  {{- include "meshgate.labels" . | nindent 2 }}
rules:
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
  resources: [authorizationpolicies, gatewayparameters, routepolicies]
  verbs: [get, list, watch]
- apiGroups: [networking.k8s.io]
  resources: [ingresses, ingressclasses, networkpolicies]
  verbs: [get, list, watch]
- apiGroups: [certificates.k8s.io]
  resources: [clustertrustbundles]
  verbs: [get, list, watch]
- apiGroups: [""]
  resources: [namespaces, nodes, pods, services]
  verbs: [get, list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch]
- apiGroups: [""]
  resources: [configmaps, secrets]
  verbs: [get, list, watch]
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
- apiGroups: [meshgate.dev]
  resources: [authorizationpolicies/status, routepolicies/status]
  verbs: [patch, update]
- apiGroups: [networking.k8s.io]
  resources: [ingresses/status]
  verbs: [patch, update]
- apiGroups: [apiextensions.k8s.io]
  resources: [customresourcedefinitions]
  resourceNames: [gateways.gateway.networking.k8s.io]
  verbs: [get]
- apiGroups: [""]
  resources: [services]
  verbs: [create, delete, patch, update]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [create, delete, patch, update]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices/restricted]
  verbs: [create]
- apiGroups: [gateway.networking.k8s.io]
  resources: [gateways/finalizers]
  verbs: [update]
- apiGroups: [authentication.k8s.io]
  resources: [tokenreviews]
  verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: meshgate-reconciler
  {{- include "meshgate.labels" . | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: meshgate-reconciler
subjects:
- kind: ServiceAccount
  name: meshgate-reconciler
  namespace: {{ include "meshgate.namespace" . | quote }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: meshgate-reconciler
  {{- include "meshgate.metadata" . | nindent 2 }}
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
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [meshgate-ca-rotation]
  verbs: [get, update]
- apiGroups: [""]
  resources: [services/status]
  resourceNames: [meshgate-reconciler]
  verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: meshgate-reconciler
  {{- include "meshgate.metadata" . | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: meshgate-reconciler
subjects:
- kind: ServiceAccount
  name: meshgate-reconciler
  namespace: {{ include "meshgate.namespace" . | quote }}
{{- end }}
