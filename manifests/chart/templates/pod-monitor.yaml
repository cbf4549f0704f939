{{- /* manifests/components/pod-monitor gives the reasons for these fields. */}}
{{- $monitor := .Values.podMonitor | default dict }}
{{- if $monitor.enabled }}
{{- if .Values.serviceMonitor.enabled }}
{{- fail "podMonitor.enabled and serviceMonitor.enabled would scrape every peer twice: turn the second off" }}
{{- end }}
{{- $port := (include "meshgate.ports" . | fromYaml).metrics }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: meshgate
  {{- include "meshgate.ownMetadata" (dict "root" . "values" $monitor) | nindent 2 }}
spec:
  {{- if $monitor.namespace }}
  namespaceSelector:
    matchNames: [{{ include "meshgate.namespace" . | quote }}]
  {{- end }}
  selector:
    matchExpressions:
    - {key: app.kubernetes.io/name, operator: In, values: [meshgate-gateway, meshgate-reconciler]}
  podMetricsEndpoints:
  - interval: {{ $monitor.interval | default "15s" }}
    {{- with $monitor.scrapeTimeout }}
    scrapeTimeout: {{ . }}
    {{- end }}
    {{- if $monitor.honorLabels }}
    honorLabels: true
    {{- end }}
    relabelings:
    - sourceLabels: [__meta_kubernetes_pod_container_name, __meta_kubernetes_pod_container_port_name]
      regex: meshgate;(metrics)?
      action: keep
    - sourceLabels: [__meta_kubernetes_pod_ip]
      regex: ([^:]+)
      targetLabel: __address__
      replacement: $1:{{ $port }}
      action: replace
    - sourceLabels: [__meta_kubernetes_pod_ip]
      regex: (.*:.*)
      targetLabel: __address__
      replacement: "[$1]:{{ $port }}"
      action: replace
    - {targetLabel: job, replacement: meshgate-metrics, action: replace}
    - {targetLabel: service, replacement: meshgate-metrics, action: replace}
    - {targetLabel: endpoint, replacement: metrics, action: replace}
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
