apiVersion: v1
kind: ServiceAccount
metadata:
  name: meshgate-helper
  namespace: meshgate-system
  labels:
    app.kubernetes.io/part-of: meshgate
    app.kubernetes.io/version: 0.4.0
---
# A helper that is stopped reads its own DaemonSet, to tell an uninstall from an upgrade or a reboot.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: meshgate-helper
  namespace: meshgate-system
  labels:
    app.kubernetes.io/part-of: meshgate
    app.kubernetes.io/version: 0.4.0
rules:
- apiGroups: [apps]
  resources: [daemonsets]
  resourceNames: [meshgate-helper]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: meshgate-helper
  namespace: meshgate-system
  labels:
    app.kubernetes.io/part-of: meshgate
    app.kubernetes.io/version: 0.4.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: meshgate-helper
subjects:
- kind: ServiceAccount
  name: meshgate-helper
  namespace: meshgate-system
---
# It also reads its Node, and cleans up if the DaemonSet no longer selects that.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: meshgate-helper
  labels:
    app.kubernetes.io/part-of: meshgate
    app.kubernetes.io/version: 0.4.0
rules:
- apiGroups: [""]
  resources: [nodes]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: meshgate-helper
  labels:
    app.kubernetes.io/part-of: meshgate
    app.kubernetes.io/version: 0.4.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: meshgate-helper
subjects:
- kind: ServiceAccount
  name: meshgate-helper
  namespace: meshgate-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: meshgate-reconciler-ambient
  labels:
    app.kubernetes.io/part-of: meshgate
    app.kubernetes.io/version: 0.4.0
rules:
# The pod network's own kinds of policy. Traffic in the mesh would bypass them, so they make reconcilers refuse enrollment.
- apiGroups: [cilium.io]
  resources: [ciliumclusterwidenetworkpolicies, ciliumnetworkpolicies]
  verbs: [list, watch]
- apiGroups: [crd.projectcalico.org]
  resources: [globalnetworkpolicies, networkpolicies]
  verbs: [list, watch]
- apiGroups: [projectcalico.org]
  resources: [globalnetworkpolicies, networkpolicies]
  verbs: [list, watch]
- apiGroups: [crd.antrea.io]
  resources: [clusternetworkpolicies, networkpolicies]
  verbs: [list, watch]
- apiGroups: [networking.k8s.aws]
  resources: [applicationnetworkpolicies, clusternetworkpolicies]
  verbs: [list, watch]
- apiGroups: [vpcresources.k8s.aws]
  resources: [securitygrouppolicies]
  verbs: [list, watch]
- apiGroups: [policy.networking.k8s.io]
  resources: [adminnetworkpolicies, baselineadminnetworkpolicies, clusternetworkpolicies]
  verbs: [list, watch]
# To tell Calico's own API server, which only repeats the older group, from CRDs.
- apiGroups: [apiregistration.k8s.io]
  resources: [apiservices]
  resourceNames: [v3.projectcalico.org]
  verbs: [get]
# So that a strict pod sends no plain text to a Service that its gateway has not heard of yet.
- apiGroups: [networking.k8s.io]
  resources: [servicecidrs]
  verbs: [list, watch]
# To say on a pod why it cannot be enrolled. With watchNamespaces, the main rule for Events does not cover every pod.
- apiGroups: [""]
  resources: [events]
  verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: meshgate-reconciler-ambient
  labels:
    app.kubernetes.io/part-of: meshgate
    app.kubernetes.io/version: 0.4.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: meshgate-reconciler-ambient
subjects:
- kind: ServiceAccount
  name: meshgate-reconciler
  namespace: meshgate-system
