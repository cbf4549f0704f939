{{- /* The CRDs are templates, because Helm never upgrades the files of a crds/ folder. */}}
{{- if .Values.crds.install }}
{{- $paths := list "files/crd-authorization.yaml" "files/crd-egress-policy.yaml" "files/crd-route-policy.yaml" }}
{{- /* Helm would refuse the whole release over a CRD of another owner. NOTES.txt says how to claim it. */}}
{{- if not (include "meshgate.claimCrd" .) }}
{{- $paths = append $paths "files/crd-parameters.yaml" }}
{{- end }}
{{- range $paths }}
{{- $crd := $.Files.Get . | fromYaml }}
{{- $_ := set $crd.metadata "labels" (include "meshgate.labelMap" (dict "root" $) | fromYaml) }}
{{- /* Deleting a CRD would delete every object of its kind. */}}
{{- $_ = set $crd.metadata "annotations" (include "meshgate.annotationMap" (dict "root" $ "own" (dict "helm.sh/resource-policy" "keep")) | fromYaml) }}
---
{{ toYaml $crd }}
{{- end }}
{{- end }}
