# kubectl apply -k manifests
#
# This does not install the Gateway API CRDs, which are shared by the whole cluster. If yours has none, apply crds/,
# or add components/ingress-only.
# Optional features are in components/.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- base
images:
- name: meshgate
  newName: meshgate.dev/meshgate
  newTag: 0.4.0
