apiVersion: apps/v1
kind: Deployment
metadata:
  name: meshgate-reconciler
  namespace: meshgate-system
spec:
  template:
    spec:
      containers:
      - name: meshgate
        env:
        # Same as `kubernetes.scaleToZero: true` in the configuration file.
        - {name: MESHGATE_SCALE_TO_ZERO, value: "true"}
