{{- if and .Values.openshift.enabled (include "meshgate.createsRoles" .) }}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: meshgate-gateway-scc
  {{- include "meshgate.metadata" . | nindent 2 }}
rules:
- apiGroups: [security.openshift.io]
  resources: [securitycontextconstraints]
  resourceNames: [privileged]
  verbs: [use]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: meshgate-gateway-scc
  {{- include "meshgate.metadata" . | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: meshgate-gateway-scc
subjects:
- kind: ServiceAccount
  name: meshgate-gateway
  namespace: {{ include "meshgate.namespace" . | quote }}
- kind: ServiceAccount
  name: meshgate-helper
  namespace: {{ include "meshgate.namespace" . | quote }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: meshgate-reconciler-scc
  {{- include "meshgate.metadata" . | nindent 2 }}
rules:
- apiGroups: [security.openshift.io]
  resources: [securitycontextconstraints]
  resourceNames: [nonroot-v2]
  verbs: [use]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: meshgate-reconciler-scc
  {{- include "meshgate.metadata" . | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: meshgate-reconciler-scc
subjects:
- kind: ServiceAccount
  name: meshgate-reconciler
  namespace: {{ include "meshgate.namespace" . | quote }}
{{- end }}
