apiVersion: apps/v1
kind: Deployment
metadata:
  name: meshgate-reconciler
  namespace: meshgate-system
spec:
  template:
    metadata:
      labels:
        # A strict reconciler would refuse the gateways, which could then never learn that the label was removed.
        meshgate.dev/mesh: "off"
    spec:
      containers:
      - name: meshgate
        env:
        # Same as `kubernetes.ambient: true` in the configuration file.
        - {name: MESHGATE_ENROLLMENT, value: "true"}
