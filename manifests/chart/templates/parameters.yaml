{{- /*
Helm refuses a release with an object whose CRD the cluster lacks. So the revision that creates the CRD creates these as
hooks, and marks them for the next revision to adopt. Until they exist, their class gets no Service and responds with 500.
apply-values.yaml makes the changes that Helm leaves out of an adoption.

A rollback to that revision runs the hooks again, and `keep` stops it from then deleting what its manifest lacks.
*/}}
{{- $isHook := include "meshgate.createsParametersCrd" . }}
{{- range include "meshgate.classes" . | fromJsonArray }}
{{- if .spec }}
---
apiVersion: meshgate.dev/v1alpha1
kind: GatewayParameters
metadata:
  name: {{ .parametersName }}
  {{- if $isHook }}
  {{- $annotations := dict "helm.sh/hook" "post-install,post-upgrade,pre-rollback" "helm.sh/resource-policy" "keep" }}
  {{- $_ := set $annotations "meta.helm.sh/release-name" $.Release.Name }}
  {{- $_ = set $annotations "meta.helm.sh/release-namespace" $.Release.Namespace }}
  {{- $labels := dict "app.kubernetes.io/managed-by" "Helm" }}
  {{- include "meshgate.ownMetadata" (dict "root" $ "labels" $labels "annotations" $annotations) | nindent 2 }}
  {{- else }}
  {{- include "meshgate.metadata" $ | nindent 2 }}
  {{- end }}
spec: {{- toYaml .spec | nindent 2 }}
{{- end }}
{{- end }}
