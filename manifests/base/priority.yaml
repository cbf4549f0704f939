# No change of a route or an endpoint takes effect without a reconciler, so it may preempt application pods.
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: meshgate
value: 900000000
description: meshgate's reconcilers
