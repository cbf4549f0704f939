{{- $namespace := include "meshgate.namespace" . }}
{{- /* A reconciler that is still running would delete the Service of a deleted IngressClass. */}}
{{- $keeps := or .Values.keepLoadBalancers (include "meshgate.keptServices" . | fromJsonArray) }}
{{- range include "meshgate.classes" . | fromJsonArray }}
---
{{- if eq .kind "GatewayClass" }}
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata:
  name: {{ .values.name | quote }}
  {{- include "meshgate.clusterMetadata" $ | nindent 2 }}
spec: {{- include "meshgate.gatewayClassSpec" (dict "root" $ "class" .) | nindent 2 }}
{{- else }}
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: {{ .values.name | quote }}
  {{- $annotations := dict }}
  {{- if .values.default }}
  {{- $_ := set $annotations "ingressclass.kubernetes.io/is-default-class" "true" }}
  {{- end }}
  {{- if $keeps }}
  {{- $_ := set $annotations "helm.sh/resource-policy" "keep" }}
  {{- end }}
  {{- $labels := dict "meshgate.dev/policy-namespace" $namespace }}
  {{- include "meshgate.labelsAndAnnotations" (dict "root" $ "labels" $labels "annotations" $annotations) | nindent 2 }}
spec:
  controller: meshgate.dev/ingress-controller
  {{- if .spec }}
  parameters:
    apiGroup: meshgate.dev
    kind: GatewayParameters
    scope: Namespace
    namespace: {{ $namespace | quote }}
    name: {{ .parametersName }}
  {{- end }}
{{- end }}
{{- end }}
