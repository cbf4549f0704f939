# Gateways need the host network, host folders and an init container with capabilities. Only the init container of
# components/socket-buffers runs privileged.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: meshgate-gateway-scc
  namespace: meshgate-system
  labels:
    app.kubernetes.io/part-of: meshgate
    app.kubernetes.io/version: 0.4.0
rules:
- apiGroups: [security.openshift.io]
  resources: [securitycontextconstraints]
  resourceNames: [privileged]
  verbs: [use]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: meshgate-gateway-scc
  namespace: meshgate-system
  labels:
    app.kubernetes.io/part-of: meshgate
    app.kubernetes.io/version: 0.4.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: meshgate-gateway-scc
subjects:
- kind: ServiceAccount
  name: meshgate-gateway
  namespace: meshgate-system
# Exists only with components/ambient.
- kind: ServiceAccount
  name: meshgate-helper
  namespace: meshgate-system
---
# Reconcilers run as a fixed user that is outside the namespace's range.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: meshgate-reconciler-scc
  namespace: meshgate-system
  labels:
    app.kubernetes.io/part-of: meshgate
    app.kubernetes.io/version: 0.4.0
rules:
- apiGroups: [security.openshift.io]
  resources: [securitycontextconstraints]
  resourceNames: [nonroot-v2]
  verbs: [use]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: meshgate-reconciler-scc
  namespace: meshgate-system
  labels:
    app.kubernetes.io/part-of: meshgate
    app.kubernetes.io/version: 0.4.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: meshgate-reconciler-scc
subjects:
- kind: ServiceAccount
  name: meshgate-reconciler
  namespace: meshgate-system
