{{- $dashboards := .Values.dashboards | default dict }}
{{- if $dashboards.enabled }}
{{- range $path, $_ := .Files.Glob "files/dashboards/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: meshgate-dashboard-{{ base $path | trimPrefix "meshgate-" | trimSuffix ".json" }}
  namespace: {{ $dashboards.namespace | default (include "meshgate.namespace" $) | quote }}
  {{- $extra := merge dict ($dashboards.labels | default dict) (dict "grafana_dashboard" "1") }}
  labels: {{- include "meshgate.labelMap" (dict "root" $ "extra" $extra) | nindent 4 }}
  {{- with $dashboards.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  {{ base $path }}: | {{- $.Files.Get $path | trim | nindent 4 }}
{{- end }}
{{- end }}
