{{- /* manifests/base/flow-schema.yaml gives the reasons for these fields. */}}
{{- $create := toString (dig "create" "auto" (.Values.flowSchema | default dict)) }}
{{- if or (eq $create "true") (and (eq $create "auto") (include "meshgate.createsRoles" .)) }}
{{- $namespace := include "meshgate.namespace" . | quote }}
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata:
  name: meshgate-leader-election
  {{- include "meshgate.clusterMetadata" . | nindent 2 }}
spec:
  priorityLevelConfiguration:
    name: leader-election
  matchingPrecedence: 250
  distinguisherMethod:
    type: ByUser
  rules:
  - subjects:
    - kind: ServiceAccount
      serviceAccount: {name: meshgate-reconciler, namespace: {{ $namespace }}}
    resourceRules:
    - apiGroups: [coordination.k8s.io]
      resources: [leases]
      namespaces: [{{ $namespace }}]
      verbs: [create, get, update]
    - apiGroups: [""]
      resources: [configmaps]
      namespaces: [{{ $namespace }}]
      verbs: [create, get, update]
{{- end }}
