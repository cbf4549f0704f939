{{- /* manifests/components/service-monitor gives the reasons for these fields. */}}
{{- $monitor := .Values.serviceMonitor }}
{{- if $monitor.enabled }}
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
  {{- include "meshgate.ownMetadata" (dict "root" . "values" $monitor) | nindent 2 }}
spec:
  {{- if $monitor.namespace }}
  namespaceSelector:
    matchNames: [{{ include "meshgate.namespace" . | quote }}]
  {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/name: meshgate-metrics
  endpoints:
  - port: metrics
    interval: {{ $monitor.interval }}
    {{- with $monitor.scrapeTimeout }}
    scrapeTimeout: {{ . }}
    {{- end }}
    {{- if $monitor.honorLabels }}
    honorLabels: true
    {{- end }}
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
    {{- with $monitor.relabelings }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    {{- with $monitor.metricRelabelings }}
    metricRelabelings: {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
