{{- /* Refuses what the cluster is not ready for. Like all files of this folder, it renders no object. */}}

{{- /* A chart cannot label the namespace that holds its release. */}}
{{- $namespace := include "meshgate.namespace" . }}
{{- $label := "pod-security.kubernetes.io/enforce" }}
{{- $level := dig "metadata" "labels" $label "privileged" (lookup "v1" "Namespace" "" $namespace) }}
{{- if ne $level "privileged" }}
{{- fail (printf "namespace %s enforces the Pod Security level %s, but gateways need the host network: kubectl label --overwrite namespace %s %s=privileged" $namespace $level $namespace $label) }}
{{- end }}

{{- /* The API server would drop a field that an older CRD lacks. */}}
{{- $claim := include "meshgate.claimCrd" . }}
{{- if and .Values.crds.install $claim }}
{{- $crd := lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" "gatewayparameters.meshgate.dev" }}
{{- $known := (first $crd.spec.versions).schema.openAPIV3Schema.properties.spec.properties }}
{{- range $class := include "meshgate.classes" . | fromJsonArray }}
{{- range $field, $_ := $class.spec }}
{{- if not (hasKey $known $field) }}
{{- fail (printf "parameters.%s of %s needs a newer CRD, which this release may upgrade only after: %s" $field $class.key $claim) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
