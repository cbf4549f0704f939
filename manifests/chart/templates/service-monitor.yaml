{{- /* manifests/components/service-monitor gives the reasons for these fields. */}}
{{- if .Values.serviceMonitor.enabled }}
{{- $ports := include "meshgate.ports" . | fromYaml }}
apiVersion: v1
kind: Service
metadata:
  name: meshgate-metrics
  {{- include "meshgate.componentMetadata" (dict "root" . "name" "meshgate-metrics") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/part-of: meshgate
  ports:
  - name: metrics
    port: {{ $ports.metrics }}
    targetPort: {{ $ports.metrics }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: meshgate
  namespace: {{ include "meshgate.namespace" . | quote }}
  labels: {{- include "meshgate.labelMap" (dict "root" . "extra" .Values.serviceMonitor.labels) | nindent 4 }}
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
    {{- range list "pod" "container" }}
    - sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_name]
      regex: meshgate-gateway
      targetLabel: {{ . }}
      action: replace
    {{- end }}
    {{- with .Values.serviceMonitor.metricRelabelings }}
    metricRelabelings: {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
