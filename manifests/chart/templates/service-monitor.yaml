{{- if .Values.serviceMonitor.enabled }}
apiVersion: v1
kind: Service
metadata:
  name: meshgate-metrics
  {{- include "meshgate.metadata" . | nindent 2 }}
    app.kubernetes.io/name: meshgate-metrics
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/part-of: meshgate
  ports:
  - name: metrics
    port: 15020
    targetPort: 15020
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: meshgate
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- merge (dict "app.kubernetes.io/part-of" "meshgate") (.Values.serviceMonitor.labels | default dict) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: meshgate-metrics
  endpoints:
  - port: metrics
    interval: {{ .Values.serviceMonitor.interval }}
    relabelings:
    - sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_name]
      regex: meshgate-helper
      action: drop
{{- end }}
