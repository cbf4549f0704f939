# Keeps pods off a new node until the ambient mesh protects them there. Give new nodes the taint
# meshgate.dev/not-ready:NoSchedule, and list this component after `ambient`:
#   components: [components/ambient, components/startup-taint]
# If your overlay replaces the tolerations of one of these workloads, keep this one among them.
# For another key, set kubernetes.startupTaintKey in the reconcilers' configuration, and let the reconcilers tolerate it.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
- rbac.yaml
patches:
- target: {kind: DaemonSet, name: meshgate-(gateway|helper)}
  patch: |-
    - op: add
      path: /spec/template/spec/tolerations/-
      value: {key: meshgate.dev/not-ready, operator: Exists, effect: NoSchedule}
# If all nodes are new, the reconcilers have to run on a tainted one.
- target: {kind: Deployment, name: meshgate-reconciler}
  patch: |-
    - op: add
      path: /spec/template/spec/tolerations
      value: [{key: meshgate.dev/not-ready, operator: Exists, effect: NoSchedule}]
