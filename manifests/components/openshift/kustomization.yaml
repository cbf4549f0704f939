# Lets OpenShift admit meshgate's pods. Add components/selinux as well.
#   components: [components/openshift, components/selinux]
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
- scc.yaml
