{{- /* manifests/components/startup-taint gives the reason. */}}
{{- if and .Values.ambient.startupTaint (include "meshgate.createsRoles" .) }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: meshgate-reconciler-startup-taint
  {{- include "meshgate.clusterMetadata" . | nindent 2 }}
rules:
- apiGroups: [""]
  resources: [nodes]
  verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: meshgate-reconciler-startup-taint
  {{- include "meshgate.clusterMetadata" . | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: meshgate-reconciler-startup-taint
subjects:
- kind: ServiceAccount
  name: meshgate-reconciler
  namespace: {{ include "meshgate.namespace" . | quote }}
{{- end }}
