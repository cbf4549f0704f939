apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: meshgate
  {{- include "meshgate.clusterMetadata" . | nindent 2 }}
value: 900000000
description: meshgate's reconcilers
