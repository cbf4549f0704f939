# The gateway needs no capability: the helper passes it the sockets of pods.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: meshgate-gateway
  namespace: meshgate-system
spec:
  template:
    spec:
      containers:
      - name: meshgate
        env:
        # Same as `ambient: {}` in the configuration file.
        - {name: MESHGATE_AMBIENT, value: "true"}
        volumeMounts:
        - {name: ambient, mountPath: /run/meshgate-ambient, readOnly: true}
      volumes:
      # The folder of the helper's socket. A restarted helper creates a new socket in it.
      - name: ambient
        hostPath: {path: /run/meshgate-ambient, type: DirectoryOrCreate}
