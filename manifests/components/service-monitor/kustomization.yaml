# A ServiceMonitor for the Prometheus operator. Needs the operator's CRDs. It finds at most 1,000 pods, which include the
# helpers of the ambient mesh, so prefer `pod-monitor`.
#   components: [components/service-monitor]
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
- service-monitor.yaml
