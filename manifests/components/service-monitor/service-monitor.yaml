apiVersion: v1
kind: Service
metadata:
  name: meshgate-metrics
  namespace: meshgate-system
  labels:
    app.kubernetes.io/name: meshgate-metrics
    app.kubernetes.io/part-of: meshgate
    app.kubernetes.io/version: 0.4.0
spec:
  clusterIP: None
  # Scrape unready peers too: their metrics matter most.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/part-of: meshgate
  ports:
  - name: metrics
    port: 15020
    # By number, because gateways declare no ports.
    targetPort: 15020
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: meshgate
  namespace: meshgate-system
  labels:
    app.kubernetes.io/part-of: meshgate
    app.kubernetes.io/version: 0.4.0
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: meshgate-metrics
  endpoints:
  - port: metrics
    interval: 15s
    relabelings:
    # A helper has no metrics, and its address is that of its node's gateway, which would be scraped twice.
    - sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_name]
      regex: meshgate-helper
      action: drop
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
