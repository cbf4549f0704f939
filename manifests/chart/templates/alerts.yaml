{{- $alerts := .Values.alerts | default dict }}
{{- if $alerts.enabled }}
{{- $groups := (.Files.Get "files/alerts.yaml" | fromYaml).groups }}
{{- range $group := $groups }}
{{- $rules := list }}
{{- range $rule := $group.rules }}
{{- if $rule.alert }}
{{- $_ := mergeOverwrite $rule.labels ($alerts.alertLabels | default dict) }}
{{- with $alerts.runbookBaseUrl }}
{{- $_ := set $rule.annotations "runbook_url" (printf "%s/%s" (trimSuffix "/" .) $rule.annotations.runbook_url) }}
{{- end }}
{{- end }}
{{- if not (has $rule.alert ($alerts.disabled | default list)) }}
{{- $rules = append $rules $rule }}
{{- end }}
{{- end }}
{{- $_ := set $group "rules" $rules }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: meshgate
  {{- include "meshgate.ownMetadata" (dict "root" . "values" $alerts) | nindent 2 }}
spec:
  groups: {{- toYaml $groups | nindent 2 }}
{{- end }}
