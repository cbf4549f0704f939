{{- $common := .Values.parameters | default dict }}
{{- if include "meshgate.hasGatewayClass" . }}
{{- $spec := mergeOverwrite (deepCopy $common) (deepCopy (.Values.gatewayClass.parameters | default dict)) }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata:
  name: {{ .Values.gatewayClass.name | quote }}
  labels:
    app.kubernetes.io/part-of: meshgate
spec:
  controllerName: meshgate.dev/gateway-controller
{{- if $spec }}
  parametersRef:
    group: meshgate.dev
    kind: GatewayParameters
    namespace: {{ .Release.Namespace | quote }}
    name: meshgate-gateways
---
{{ include "meshgate.parameters" (dict "root" . "name" "meshgate-gateways" "spec" $spec) }}
{{- end }}
{{- end }}
{{- if .Values.ingressClass.create }}
{{- $spec := mergeOverwrite (deepCopy $common) (deepCopy (.Values.ingressClass.parameters | default dict)) }}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: {{ .Values.ingressClass.name | quote }}
  labels:
    app.kubernetes.io/part-of: meshgate
  {{- if .Values.ingressClass.default }}
  annotations:
    ingressclass.kubernetes.io/is-default-class: "true"
  {{- end }}
spec:
  controller: meshgate.dev/ingress-controller
{{- if $spec }}
  parameters:
    apiGroup: meshgate.dev
    kind: GatewayParameters
    scope: Namespace
    namespace: {{ .Release.Namespace | quote }}
    name: meshgate-ingresses
---
{{ include "meshgate.parameters" (dict "root" . "name" "meshgate-ingresses" "spec" $spec) }}
{{- end }}
{{- end }}
