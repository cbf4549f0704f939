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
        - name: MESHGATE_GATEWAY_ADDRESSES
          value: |
            mode: pool
            # Must match the range in kustomization.yaml.
            ranges: [10.97.1.0/24]
            # Confirms that your network routes these ranges to the nodes (a static route, BGP).
            announced: true
