# Lets OpenShift admit meshgate's pods. Add components/selinux as well, and list components/ambient before this one.
#   components: [components/openshift, components/selinux]
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
- scc.yaml
patches:
- target: {kind: DaemonSet, name: meshgate-helper}
  patch: |-
    apiVersion: apps/v1
    kind: DaemonSet
    metadata:
      name: meshgate-helper
    spec:
      template:
        spec:
          volumes:
          - {name: cni-conf, hostPath: {path: /etc/kubernetes/cni/net.d}}
          - {name: cni-bin, hostPath: {path: /var/lib/cni/bin}}
