{{- if .Values.crds.install }}
{{- range .Files.Get "files/rollback-guard.yaml" | splitList "\n---\n" }}
{{- $object := fromYaml . }}
{{- $_ := set $object.metadata "labels" (include "meshgate.labelMap" (dict "root" $) | fromYaml) }}
{{- /* They stay as long as the CRDs that they guard, which an install of an older chart would replace. */}}
{{- $_ = set $object.metadata "annotations" (include "meshgate.annotationMap" (dict "root" $ "own" (dict "helm.sh/resource-policy" "keep")) | fromYaml) }}
{{- if dig "spec" "paramRef" "namespace" "" $object }}
{{- $_ = set $object.spec.paramRef "namespace" (include "meshgate.namespace" $) }}
{{- end }}
---
{{ toYaml $object }}
{{- end }}
{{- end }}
