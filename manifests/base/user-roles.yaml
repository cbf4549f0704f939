# Kubernetes adds these rules to its standard roles view, edit and admin. None of the three kinds holds a secret.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: meshgate-view
  labels:
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
- apiGroups: [meshgate.dev]
  resources: [authorizationpolicies, egresspolicies, gatewayparameters, routepolicies]
  verbs: [get, list, watch]
---
# A policy applies only in its own namespace, like the Ingresses and NetworkPolicies that these roles can already write.
# GatewayParameters are left out: they shape load balancers, decide which proxies are trusted, and may name the Secrets
# of any namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: meshgate-edit
  labels:
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
- apiGroups: [meshgate.dev]
  resources: [authorizationpolicies, egresspolicies, routepolicies]
  verbs: [create, delete, deletecollection, patch, update]
