roles: [reconciler]
kubernetes:
  namespace: meshgate-system
  gatewayAddresses:
    mode: pool
    # Must match the range in kustomization.yaml.
    ranges: [10.97.1.0/24]
    # Confirms that your network routes these ranges to the nodes (a static route, BGP).
    announced: true
run: /run/meshgate
state: /var/lib/meshgate
# Same as in base/config/reconciler.yaml.
drainLeadSeconds: 6
drainSeconds: 4
