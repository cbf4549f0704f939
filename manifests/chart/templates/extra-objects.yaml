{{- /* The user's own objects. They lack the chart's labels, by which meshctl and Prometheus would take a pod for a peer. */}}
{{- range $key, $entry := .Values.extraObjects }}
{{- $text := ternary $entry (toYaml $entry) (kindIs "string" $entry) }}
{{- /* fromYaml reads only the first document of a text. */}}
{{- range regexSplit "(?m)^---(\\s|$)" (tpl $text $) -1 }}
{{- with $object := fromYaml . }}
{{- if not (and .apiVersion .kind) }}
{{- fail (printf "extraObjects[%v] is not a Kubernetes object: %s" $key (.Error | default "it needs apiVersion and kind")) }}
{{- end }}
{{- range $field, $common := dict "labels" $.Values.commonLabels "annotations" $.Values.commonAnnotations }}
{{- if and $common $object.metadata }}
{{- $_ := set $object.metadata $field (mergeOverwrite (deepCopy $common) (get $object.metadata $field | default dict)) }}
{{- end }}
{{- end }}
---
{{ toYaml $object }}
{{- end }}
{{- end }}
{{- end }}
