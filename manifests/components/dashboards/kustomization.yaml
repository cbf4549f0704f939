# Grafana dashboards, in ConfigMaps with the label that Grafana's sidecar looks for.
#   components: [components/dashboards]
# `.ci/chart --update` generates the JSON files from manifests/tools/dashboards.py.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
configMapGenerator:
- name: meshgate-dashboard-routes
  namespace: meshgate-system
  files: [meshgate-routes.json]
  options:
    disableNameSuffixHash: true
    labels: {app.kubernetes.io/part-of: meshgate, app.kubernetes.io/version: 0.4.0, grafana_dashboard: "1"}
- name: meshgate-dashboard-mesh
  namespace: meshgate-system
  files: [meshgate-mesh.json]
  options:
    disableNameSuffixHash: true
    labels: {app.kubernetes.io/part-of: meshgate, app.kubernetes.io/version: 0.4.0, grafana_dashboard: "1"}
- name: meshgate-dashboard-fleet
  namespace: meshgate-system
  files: [meshgate-fleet.json]
  options:
    disableNameSuffixHash: true
    labels: {app.kubernetes.io/part-of: meshgate, app.kubernetes.io/version: 0.4.0, grafana_dashboard: "1"}
