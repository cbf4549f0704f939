apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: meshgate
  labels:
    app.kubernetes.io/part-of: meshgate
value: 900000000
description: meshgate's gateways and reconcilers
