apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: meshgate
  namespace: meshgate-system
  labels:
    app.kubernetes.io/part-of: meshgate
    app.kubernetes.io/version: 0.4.0
spec:
  selector:
    matchExpressions:
    - {key: app.kubernetes.io/name, operator: In, values: [meshgate-gateway, meshgate-reconciler]}
  # It names no port, because gateways declare none.
  podMetricsEndpoints:
  - interval: 15s
    relabelings:
    # Prometheus finds a target for each port, and for each container without ports. One for each pod is enough.
    - sourceLabels: [__meta_kubernetes_pod_container_name, __meta_kubernetes_pod_container_port_name]
      regex: meshgate;(metrics)?
      action: keep
    - sourceLabels: [__meta_kubernetes_pod_ip]
      regex: ([^:]+)
      targetLabel: __address__
      replacement: $1:15020
      action: replace
    - sourceLabels: [__meta_kubernetes_pod_ip]
      regex: (.*:.*)
      targetLabel: __address__
      replacement: "[$1]:15020"
      action: replace
    # The labels that the ServiceMonitor gives, so that series and queries outlast a change from one to the other.
    - {targetLabel: job, replacement: meshgate-metrics, action: replace}
    - {targetLabel: service, replacement: meshgate-metrics, action: replace}
    - {targetLabel: endpoint, replacement: metrics, action: replace}
    # During a rollout, a node's two gateway pods share one port. Without these two labels they are one target, so
    # nothing is counted twice. The default replacement, $1, is empty here, which removes the label.
    - sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_name]
      regex: meshgate-gateway
      targetLabel: pod
      action: replace
    - sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_name]
      regex: meshgate-gateway
      targetLabel: container
      action: replace
