# A node cannot serve traffic without its gateway, so the gateway may preempt application pods.
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: meshgate
value: 900000000
description: meshgate's gateways and reconcilers
