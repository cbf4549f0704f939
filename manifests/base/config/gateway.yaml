# Configuration of the gateway peer on each node. The node's name and address come from the environment
# (MESHGATE_NODE, MESHGATE_ADDRESS). All fields are in docs/reference/configuration.md.
roles: [gateway]
kubernetes:
  namespace: meshgate-system
run: /run/meshgate
state: /var/lib/meshgate
accessLog: "off"
# How long a gateway without a successor keeps accepting after SIGTERM. Cloud load balancers poll their health checks,
# and need up to 20 s to drop a node.
drainLeadSeconds: 30
# How long open connections may then continue. Keep the DaemonSet's terminationGracePeriodSeconds 10 s above the sum.
drainSeconds: 240
