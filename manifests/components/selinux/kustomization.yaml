# For nodes that enforce SELinux. Kubernetes does not relabel a hostPath, and the usual type container_t may not write
# to the gateway's two host folders.
#   components: [components/selinux]
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
- target: {kind: DaemonSet, name: meshgate-gateway}
  patch: |-
    apiVersion: apps/v1
    kind: DaemonSet
    metadata:
      name: meshgate-gateway
    spec:
      template:
        spec:
          securityContext:
            seLinuxOptions: {type: spc_t}
