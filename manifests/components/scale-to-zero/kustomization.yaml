# Lets the leader scale idle Deployments and StatefulSets to zero and back, if they have the label meshgate.dev/sleep-after.
#   components: [components/scale-to-zero]
# Before you remove this component, wake all workloads (docs/guides/scale-to-zero.md).
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
- path: reconciler.yaml
# The scale subresource changes only the number of replicas. RBAC cannot limit these rules to workloads with a label.
- target: {kind: ClusterRole, name: meshgate-reconciler}
  patch: |-
    - op: add
      path: /rules/-
      value: {apiGroups: [apps], resources: [deployments, statefulsets], verbs: [list, watch]}
    - op: add
      path: /rules/-
      value: {apiGroups: [apps], resources: [deployments/scale, statefulsets/scale], verbs: [patch]}
