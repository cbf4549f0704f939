# A reconciler watches the API server, then compiles and signs the routes. It carries no traffic.
roles: [reconciler]
kubernetes:
  namespace: meshgate-system
run: /run/meshgate
state: /var/lib/meshgate
# How long the leader keeps leading after SIGTERM. Its successor may have only just started, and needs up to
# 3.5 s to list 10,000 objects.
drainLeadSeconds: 6
# Enough to release the Lease when the API server is slow.
drainSeconds: 4
