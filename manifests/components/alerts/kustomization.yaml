# meshgate's alerts as a PrometheusRule. Needs the Prometheus operator's CRDs.
#   components: [components/pod-monitor, components/alerts]
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
- prometheus-rule.yaml
