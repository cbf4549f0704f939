# The Service through which nodes join the mesh. The leader writes its address into the ConfigMap meshgate-trust,
# which gateways mount, so joining does not depend on DNS.
apiVersion: v1
kind: Service
metadata:
  name: meshgate-reconciler
  labels:
    app.kubernetes.io/name: meshgate-reconciler
spec:
  selector:
    app.kubernetes.io/name: meshgate-reconciler
  # The first reconciler of a new mesh becomes ready once it leads, which needs no gateway. A joining
  # gateway needs a running reconciler, not a ready one.
  publishNotReadyAddresses: true
  ports:
  - name: join
    port: 15445
    targetPort: join
