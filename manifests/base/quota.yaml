# Outside kube-system, GKE admits a pod of a system priority class only if a quota covers that class. This one is too
# large to limit anything.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: meshgate-critical-pods
spec:
  hard:
    pods: 1M
  scopeSelector:
    matchExpressions:
    - {scopeName: PriorityClass, operator: In, values: [system-node-critical]}
