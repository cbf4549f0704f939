# An ACME server and cert-manager. `conformance/acme` adds pebble's ConfigMap and the Issuers.
apiVersion: v1
kind: Pod
metadata:
  name: pebble
  labels: {app: pebble}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: pebble
    image: meshgate-lab.test/pebble:1
    imagePullPolicy: Never
    args: [-config, /etc/pebble/config.json]
    env:
    # No artificial delays, and no rejection of valid nonces. Challenges are really validated.
    - {name: PEBBLE_VA_NOSLEEP, value: "1"}
    - {name: PEBBLE_WFE_NONCEREJECT, value: "0"}
    readinessProbe: {tcpSocket: {port: 14000}, periodSeconds: 2}
    volumeMounts: [{name: config, mountPath: /etc/pebble}]
  volumes: [{name: config, configMap: {name: pebble}}]
---
apiVersion: v1
kind: Service
metadata: {name: pebble}
spec:
  selector: {app: pebble}
  ports:
  - {name: acme, port: 14000}
  - {name: management, port: 15000}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: cert-manager}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: meshgate-acme}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: cert-manager, namespace: meshgate-acme}]
---
apiVersion: v1
kind: Pod
metadata: {name: cert-manager}
spec:
  serviceAccountName: cert-manager
  terminationGracePeriodSeconds: 1
  containers:
  - name: cert-manager
    image: meshgate-lab.test/cert-manager:1
    imagePullPolicy: Never
