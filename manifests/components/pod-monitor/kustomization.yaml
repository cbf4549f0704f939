# A PodMonitor for the Prometheus operator. Needs the operator's CRDs. Do not combine it with `service-monitor`.
#   components: [components/pod-monitor]
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
- pod-monitor.yaml
