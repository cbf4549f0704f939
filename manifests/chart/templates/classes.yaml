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
  {{- include "meshgate.labels" $ | nindent 2 }}
spec: {{- include "meshgate.gatewayClassSpec" (dict "root" $ "class" .) | nindent 2 }}
{{- else }}
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: {{ .values.name | quote }}
  labels: {{- include "meshgate.labelMap" (dict "root" $ "own" (dict "meshgate.dev/policy-namespace" $namespace)) | nindent 4 }}
  {{- if or .values.default $keeps }}
  annotations:
    {{- if .values.default }}
    ingressclass.kubernetes.io/is-default-class: "true"
    {{- end }}
    {{- if $keeps }}
    helm.sh/resource-policy: keep
    {{- end }}
  {{- end }}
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
