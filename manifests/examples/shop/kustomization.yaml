# The sample application of the guides: kubectl apply -k manifests/examples/shop
# docs/guides/demo.md describes it.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- namespaces.yaml
- gateway.yaml
- routes.yaml
- workloads.yaml
images:
- name: meshgate # the image that meshgate itself runs from
  newName: meshgate.dev/meshgate
  newTag: 0.4.0
