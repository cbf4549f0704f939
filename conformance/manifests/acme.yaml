# An ACME server, cert-manager and an Issuer. `conformance/acme` adds pebble's ConfigMap and fills in the variables.
apiVersion: v1
kind: Pod
metadata: {name: pebble, labels: {app: pebble}}
spec:
  terminationGracePeriodSeconds: 1
  hostAliases:
  - {ip: $ingress, hostnames: [ingress.test]}
  - {ip: $gateway, hostnames: [gateway.test]}
  containers:
  - name: pebble
    image: meshgate-lab.test/acme:1
    imagePullPolicy: Never
    command: [/pebble, -config, /etc/pebble/config.json]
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
  ports: [{port: 14000}]
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: cert-manager}
---
# All permissions, in this namespace only.
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: cert-manager}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: cert-manager, namespace: $namespace}]
---
apiVersion: v1
kind: Pod
metadata: {name: cert-manager}
spec:
  serviceAccountName: cert-manager
  terminationGracePeriodSeconds: 1
  hostAliases:
  - {ip: $ingress, hostnames: [ingress.test]}
  - {ip: $gateway, hostnames: [gateway.test]}
  containers:
  - name: cert-manager
    image: meshgate-lab.test/acme:1
    imagePullPolicy: Never
    # The solver is this image's entrypoint.
    command: [/cert-manager, $namespace, "meshgate-lab.test/acme:1"]
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: acme}
spec:
  acme:
    server: https://pebble:14000/dir
    caBundle: $bundle
    privateKeySecretRef: {name: acme-account}
    solvers:
    - selector: {dnsNames: [ingress.test]}
      http01:
        ingress: {ingressClassName: meshgate}
    - selector: {dnsNames: [gateway.test]}
      http01:
        gatewayHTTPRoute:
          parentRefs: [{kind: Gateway, name: web, namespace: $namespace, sectionName: http}]
