apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "meshgate.gatewayConfigName" . }}
  {{- include "meshgate.metadata" . | nindent 2 }}
data:
  gateway.yaml: |
    {{- include "meshgate.gatewayConfig" . | nindent 4 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "meshgate.reconcilerConfigName" . }}
  {{- include "meshgate.metadata" . | nindent 2 }}
data:
  reconciler.yaml: |
    {{- include "meshgate.reconcilerConfig" . | nindent 4 }}
