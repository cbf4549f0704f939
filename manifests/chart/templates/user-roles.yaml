{{- /* manifests/base/user-roles.yaml gives the reasons for these rules. */}}
{{- if and (include "meshgate.createsRoles" .) (dig "aggregate" true (.Values.rbac | default dict)) }}
{{- $prefix := "rbac.authorization.k8s.io/aggregate-to-" }}
{{- $edit := dict (print $prefix "edit") "true" (print $prefix "admin") "true" }}
{{- $view := merge (dict (print $prefix "view") "true") $edit }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: meshgate-view
  {{- include "meshgate.labelsAndAnnotations" (dict "root" . "labels" $view) | nindent 2 }}
rules:
- apiGroups: [meshgate.dev]
  resources: [authorizationpolicies, egresspolicies, gatewayparameters, routepolicies]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: meshgate-edit
  {{- include "meshgate.labelsAndAnnotations" (dict "root" . "labels" $edit) | nindent 2 }}
rules:
- apiGroups: [meshgate.dev]
  resources: [authorizationpolicies, egresspolicies, routepolicies]
  verbs: [create, delete, deletecollection, patch, update]
{{- end }}
