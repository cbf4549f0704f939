# A ServiceMonitor for the Prometheus operator. Needs the operator's CRDs.
#   components: [components/service-monitor]
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
- service-monitor.yaml
