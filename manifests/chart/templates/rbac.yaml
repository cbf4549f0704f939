{{- /* manifests/base/rbac.yaml gives the reasons for these fields. */ -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: meshgate-gateway
  {{- include "meshgate.accountMetadata" (dict "root" . "values" .Values.gateway) | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: meshgate-reconciler
  {{- include "meshgate.accountMetadata" (dict "root" . "values" .Values.reconciler) | nindent 2 }}
{{- if include "meshgate.createsRoles" . }}
{{- $rules := include "meshgate.reconcilerRulesByScope" . | fromJson }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: meshgate-reconciler
  {{- include "meshgate.clusterMetadata" . | nindent 2 }}
rules: {{- toYaml $rules.cluster | nindent 0 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: meshgate-reconciler
  {{- include "meshgate.clusterMetadata" . | nindent 2 }}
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
  resources: [configmaps]
  resourceNames:
  {{- range untilStep 1 17 1 }}
  - meshgate-nodes-{{ . }}
  {{- end }}
  verbs: [get, patch]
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
{{- range include "meshgate.watchNamespaces" . | fromJsonArray }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: meshgate-reconciler-watch
  namespace: {{ quote . }}
  {{- include "meshgate.clusterMetadata" $ | nindent 2 }}
rules: {{- toYaml $rules.namespace | nindent 0 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: meshgate-reconciler-watch
  namespace: {{ quote . }}
  {{- include "meshgate.clusterMetadata" $ | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: meshgate-reconciler-watch
subjects:
- kind: ServiceAccount
  name: meshgate-reconciler
  namespace: {{ include "meshgate.namespace" $ | quote }}
{{- end }}
{{- end }}
