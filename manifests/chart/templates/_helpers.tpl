{{/*
Names and labels.

`helm upgrade --reuse-values` takes its defaults from the previous chart. So every template has to repeat the default of
a value that release 0.2.0 lacks.
*/}}

{{- define "meshgate.namespace" -}}
{{ .Values.namespaceOverride | default .Release.Namespace }}
{{- end }}

{{/* The namespaces that are served, with meshgate's own, as a JSON array. It is empty if all are served. */}}
{{- define "meshgate.watchNamespaces" -}}
{{ with .Values.watchNamespaces }}{{ append . (include "meshgate.namespace" $) | uniq | sortAlpha | toJson }}{{ else }}[]{{ end }}
{{- end }}

{{/* A map of labels. Takes the root context, and optionally the chart's labels (`own`) and the user's (`extra`). */}}
{{- define "meshgate.labelMap" -}}
{{- $labels := dict "app.kubernetes.io/version" .root.Chart.AppVersion }}
{{- range list .root.Values.commonLabels .extra .own (dict "app.kubernetes.io/part-of" "meshgate") }}
{{- range $key, $value := . }}
{{- $_ := set $labels $key $value }}
{{- end }}
{{- end }}
{{- toYaml $labels }}
{{- end }}

{{/* The metadata of a cluster-wide object, below its name. */}}
{{- define "meshgate.labels" -}}
labels: {{- include "meshgate.labelMap" (dict "root" .) | nindent 2 }}
{{- end }}

{{/* The metadata of a namespaced object, below its name. */}}
{{- define "meshgate.metadata" -}}
namespace: {{ include "meshgate.namespace" . | quote }}
{{ include "meshgate.labels" . }}
{{- end }}

{{/* The same for a workload or a Service. Takes the root context and the component's name. */}}
{{- define "meshgate.componentMetadata" -}}
namespace: {{ include "meshgate.namespace" .root | quote }}
labels: {{- include "meshgate.labelMap" (dict "root" .root "own" (dict "app.kubernetes.io/name" .name)) | nindent 2 }}
{{- end }}

{{/* Not empty if the chart creates roles and their bindings. */}}
{{- define "meshgate.createsRoles" -}}
{{ if dig "create" true (.Values.rbac | default dict) }}true{{ end }}
{{- end }}
