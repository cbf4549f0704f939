{{- /*
The CRDs are templates, because Helm never upgrades the files of crds/. That folder has the CRD of GatewayParameters too,
because Helm can create an object in a first install only if its CRD is there. The release then adopts that CRD.

A hook is no alternative: it would create the parameters after the classes, whose first load balancers would lack them.
*/}}
{{- if .Values.crds.install }}
{{- $paths := list "files/crd-authorization.yaml" "files/crd-route-policy.yaml" }}
{{- $claim := include "meshgate.claimCrd" . }}
{{- if not $claim }}
{{- $paths = append $paths "crds/crds.yaml" }}
{{- else if .Release.IsUpgrade }}
{{- fail (printf "this release cannot upgrade a CRD that it does not own. Set crds.install=false, or run: %s" $claim) }}
{{- end }}
{{- range $paths }}
{{- $crd := $.Files.Get . | fromYaml }}
{{- $_ := set $crd.metadata "labels" (dict "app.kubernetes.io/part-of" "meshgate") }}
{{- /* Deleting a CRD would delete every object of its kind. */}}
{{- $_ = set $crd.metadata "annotations" (dict "helm.sh/resource-policy" "keep") }}
---
{{ toYaml $crd }}
{{- end }}
{{- end }}
