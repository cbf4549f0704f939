# The official suite reads the mesh's features from this object's status.
apiVersion: gateway.networking.x-k8s.io/v1alpha1
kind: XMesh
metadata: {name: conformance}
spec: {controllerName: meshgate.dev/mesh-controller}
