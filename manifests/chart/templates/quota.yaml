{{- /* manifests/base/quota.yaml gives the reason. */}}
{{- $critical := list }}
{{- range include "meshgate.priorityClasses" . | fromYaml }}
{{- if hasPrefix "system-" . }}
{{- $critical = append $critical . }}
{{- end }}
{{- end }}
{{- if and $critical (dig "create" true (.Values.criticalPodsQuota | default dict)) }}
apiVersion: v1
kind: ResourceQuota
metadata:
  name: meshgate-critical-pods
  {{- include "meshgate.metadata" . | nindent 2 }}
spec:
  hard:
    pods: 1M
  scopeSelector:
    matchExpressions:
    - {scopeName: PriorityClass, operator: In, values: {{ uniq $critical | toJson }}}
{{- end }}
