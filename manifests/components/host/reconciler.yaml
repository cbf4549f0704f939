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
        # Same as `kubernetes.gatewayAddresses` in the configuration file.
        - {name: MESHGATE_GATEWAY_ADDRESSES, value: "{mode: host}"}
