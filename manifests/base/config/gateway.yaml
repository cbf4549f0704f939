# Configuration of the gateway peer on each node. The node's name and address come from the environment
# (MESHGATE_NODE, MESHGATE_ADDRESS). All fields are in docs/reference/configuration.md.
roles: [gateway]
kubernetes:
  namespace: meshgate-system
run: /run/meshgate
state: /var/lib/meshgate
accessLog: "off"
# How long a gateway keeps serving after it announces its shutdown, so that every kube-proxy can drop the endpoint.
drainLeadSeconds: 3
drainSeconds: 30
