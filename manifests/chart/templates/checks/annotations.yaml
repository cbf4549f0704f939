{{- /* Refuses an annotation that would take the chart's objects out of the release. */}}
{{- if hasKey (.Values.commonAnnotations | default dict) "helm.sh/hook" }}
{{- fail "commonAnnotations must not have helm.sh/hook: Helm would then recreate every object, also the CRDs, and uninstall none" }}
{{- end }}
