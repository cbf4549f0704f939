# An ACME server. `conformance/acme` adds its ConfigMap, and fills in the addresses of the two hostnames.
apiVersion: v1
kind: Pod
metadata: {name: pebble}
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
