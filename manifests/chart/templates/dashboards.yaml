{{- $dashboards := .Values.dashboards | default dict }}
{{- if $dashboards.enabled }}
{{- range $path, $_ := .Files.Glob "files/dashboards/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: meshgate-dashboard-{{ base $path | trimPrefix "meshgate-" | trimSuffix ".json" }}
  {{- $values := merge (deepCopy $dashboards) (dict "labels" (dict "grafana_dashboard" "1")) }}
  {{- include "meshgate.ownMetadata" (dict "root" $ "values" $values) | nindent 2 }}
data:
  {{ base $path }}: | {{- $.Files.Get $path | trim | nindent 4 }}
{{- end }}
{{- end }}
