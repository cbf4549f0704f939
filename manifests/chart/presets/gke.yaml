# GKE Standard, 1.33.1 or newer: external passthrough Network Load Balancers. See docs/platforms/gke.md.
parameters:
  # Keeps UDP out of the Services of HTTPS listeners. GKE may refuse a Service with both TCP and UDP.
  http3: false
  service:
    loadBalancerClass: networking.gke.io/l4-regional-external
ambient:
  cni:
    binDir: /home/kubernetes/bin
