# The leader removes the taint from a node once that protects new pods. This permission is the only switch.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: meshgate-reconciler-startup-taint
  labels:
    app.kubernetes.io/part-of: meshgate
    app.kubernetes.io/version: 0.4.0
rules:
- apiGroups: [""]
  resources: [nodes]
  verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: meshgate-reconciler-startup-taint
  labels:
    app.kubernetes.io/part-of: meshgate
    app.kubernetes.io/version: 0.4.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: meshgate-reconciler-startup-taint
subjects:
- kind: ServiceAccount
  name: meshgate-reconciler
  namespace: meshgate-system
