roles: [reconciler]
kubernetes:
  namespace: meshgate-system
  gatewayAddresses:
    mode: host
run: /run/meshgate
state: /var/lib/meshgate
# Same as in base/config/reconciler.yaml.
drainLeadSeconds: 6
drainSeconds: 4
