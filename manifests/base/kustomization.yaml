apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: meshgate-system
labels:
- pairs:
    app.kubernetes.io/part-of: meshgate
    app.kubernetes.io/version: 0.4.0
resources:
- namespace.yaml
- priority.yaml
- quota.yaml
- flow-schema.yaml
- crds.yaml
- crd-authorization.yaml
- crd-egress-policy.yaml
- crd-route-policy.yaml
- rollback-guard.yaml
- classes.yaml
- rbac.yaml
- user-roles.yaml
- service.yaml
- gateway.yaml
- reconciler.yaml
# The generated names contain a hash, so a configuration change rolls the pods that use it. The reconcilers
# have their own ConfigMap, so that a change to it leaves the gateways running.
configMapGenerator:
- name: meshgate-config
  files:
  - gateway.yaml=config/gateway.yaml
- name: meshgate-reconciler-config
  files:
  - reconciler.yaml=config/reconciler.yaml
