apiVersion: v1
kind: Namespace
metadata:
  name: meshgate-system
  labels:
    # Gateways use the host network and two hostPath volumes.
    pod-security.kubernetes.io/enforce: privileged
