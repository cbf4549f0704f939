{{- $namespace := include "meshgate.namespace" . }}
{{- range include "meshgate.classes" . | fromJsonArray }}
---
{{- if eq .kind "GatewayClass" }}
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata:
  name: {{ .values.name | quote }}
  {{- include "meshgate.labels" $ | nindent 2 }}
spec:
  controllerName: meshgate.dev/gateway-controller
  {{- if .spec }}
  parametersRef:
    group: meshgate.dev
    kind: GatewayParameters
    namespace: {{ $namespace | quote }}
    name: {{ .parametersName }}
  {{- end }}
{{- else }}
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: {{ .values.name | quote }}
  {{- include "meshgate.labels" $ | nindent 2 }}
  {{- if .values.default }}
  annotations:
    ingressclass.kubernetes.io/is-default-class: "true"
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
