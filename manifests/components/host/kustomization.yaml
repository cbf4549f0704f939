# Serves each Gateway on the nodes' own addresses, at the ports of its listeners. If two Gateways want the same
# port, the older one gets it.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
components:
- ../low-ports
patches:
- path: reconciler.yaml
