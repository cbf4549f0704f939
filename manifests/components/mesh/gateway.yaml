apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: meshgate-gateway
  namespace: meshgate-system
spec:
  template:
    spec:
      initContainers:
      - name: own
        args: [own, --user=0, /run/meshgate, /var/lib/meshgate]
      containers:
      - name: meshgate
        env:
        # Same as `capture: {}` in the configuration file, which also takes the capture options.
        - {name: MESHGATE_CAPTURE, value: "true"}
        securityContext:
          # Writing nftables rules needs NET_ADMIN, and Kubernetes grants capabilities only to root.
          runAsNonRoot: false
          runAsUser: 0
          runAsGroup: 0
