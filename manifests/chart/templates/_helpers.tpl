{{/*
Names, labels and annotations.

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

{{/* A map of annotations. Takes the root context, and optionally the chart's annotations (`own`) and the user's (`extra`). */}}
{{- define "meshgate.annotationMap" -}}
{{- $annotations := dict }}
{{- range list .root.Values.commonAnnotations .extra .own }}
{{- range $key, $value := . }}
{{- $_ := set $annotations $key $value }}
{{- end }}
{{- end }}
{{- toYaml $annotations }}
{{- end }}

{{/*
The labels and annotations of an object or a pod. Takes the root context. Optionally takes the chart's `labels` and
`annotations`, and a map with the user's `labels` and `annotations` (`values`).
*/}}
{{- define "meshgate.labelsAndAnnotations" -}}
labels: {{- include "meshgate.labelMap" (dict "root" .root "own" .labels "extra" (.values).labels) | nindent 2 }}
{{- with include "meshgate.annotationMap" (dict "root" .root "own" .annotations "extra" (.values).annotations) | fromYaml }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The metadata of a cluster-wide object, below its name. */}}
{{- define "meshgate.clusterMetadata" -}}
{{ include "meshgate.labelsAndAnnotations" (dict "root" .) }}
{{- end }}

{{/* The metadata of an object in meshgate's namespace, below its name. */}}
{{- define "meshgate.metadata" -}}
{{ include "meshgate.ownMetadata" (dict "root" .) }}
{{- end }}

{{/* Like meshgate.metadata, with the arguments of meshgate.labelsAndAnnotations. The `values` may name a `namespace`. */}}
{{- define "meshgate.ownMetadata" -}}
namespace: {{ (.values).namespace | default (include "meshgate.namespace" .root) | quote }}
{{ include "meshgate.labelsAndAnnotations" . }}
{{- end }}

{{/* The metadata of a workload or a Service. Takes the component's `name`, and the arguments of meshgate.ownMetadata. */}}
{{- define "meshgate.componentMetadata" -}}
{{ include "meshgate.ownMetadata" (set . "labels" (dict "app.kubernetes.io/name" .name)) }}
{{- end }}

{{/* The metadata of a service account. Takes the root context. Optionally takes its workload's `values`, and the chart's `annotations`. */}}
{{- define "meshgate.accountMetadata" -}}
{{- $annotations := deepCopy ((.root.Values.serviceAccount).annotations | default dict) }}
{{- $annotations = mergeOverwrite $annotations (((.values).serviceAccount).annotations | default dict) -}}
{{ include "meshgate.ownMetadata" (dict "root" .root "annotations" .annotations "values" (dict "annotations" $annotations)) }}
{{- end }}

{{/* Not empty if the chart creates roles and their bindings. */}}
{{- define "meshgate.createsRoles" -}}
{{ if dig "create" true (.Values.rbac | default dict) }}true{{ end }}
{{- end }}
