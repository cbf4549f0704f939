{{- /* manifests/components/ambient/rbac.yaml gives the reason for each rule. */}}
{{- if .Values.ambient.enabled }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: meshgate-helper
  {{- include "meshgate.accountMetadata" (dict "root" . "values" .Values.ambient.helper) | nindent 2 }}
{{- if include "meshgate.createsRoles" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: meshgate-helper
  {{- include "meshgate.metadata" . | nindent 2 }}
rules:
- apiGroups: [apps]
  resources: [daemonsets]
  resourceNames: [meshgate-helper]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: meshgate-helper
  {{- include "meshgate.metadata" . | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: meshgate-helper
subjects:
- kind: ServiceAccount
  name: meshgate-helper
  namespace: {{ include "meshgate.namespace" . | quote }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: meshgate-helper
  {{- include "meshgate.clusterMetadata" . | nindent 2 }}
rules:
- apiGroups: [""]
  resources: [nodes]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: meshgate-helper
  {{- include "meshgate.clusterMetadata" . | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: meshgate-helper
subjects:
- kind: ServiceAccount
  name: meshgate-helper
  namespace: {{ include "meshgate.namespace" . | quote }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: meshgate-reconciler-ambient
  {{- include "meshgate.clusterMetadata" . | nindent 2 }}
rules:
- apiGroups: [cilium.io]
  resources: [ciliumclusterwidenetworkpolicies, ciliumnetworkpolicies]
  verbs: [list, watch]
- apiGroups: [crd.projectcalico.org]
  resources: [globalnetworkpolicies, networkpolicies]
  verbs: [list, watch]
- apiGroups: [projectcalico.org]
  resources: [globalnetworkpolicies, networkpolicies]
  verbs: [list, watch]
- apiGroups: [crd.antrea.io]
  resources: [clusternetworkpolicies, networkpolicies]
  verbs: [list, watch]
- apiGroups: [networking.k8s.aws]
  resources: [applicationnetworkpolicies, clusternetworkpolicies]
  verbs: [list, watch]
- apiGroups: [vpcresources.k8s.aws]
  resources: [securitygrouppolicies]
  verbs: [list, watch]
- apiGroups: [policy.networking.k8s.io]
  resources: [adminnetworkpolicies, baselineadminnetworkpolicies, clusternetworkpolicies]
  verbs: [list, watch]
- apiGroups: [apiregistration.k8s.io]
  resources: [apiservices]
  resourceNames: [v3.projectcalico.org]
  verbs: [get]
- apiGroups: [networking.k8s.io]
  resources: [servicecidrs]
  verbs: [list, watch]
- apiGroups: [""]
  resources: [events]
  verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: meshgate-reconciler-ambient
  {{- include "meshgate.clusterMetadata" . | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: meshgate-reconciler-ambient
subjects:
- kind: ServiceAccount
  name: meshgate-reconciler
  namespace: {{ include "meshgate.namespace" . | quote }}
{{- end }}
{{- end }}
