# k3s with its ServiceLB and without Traefik. See docs/platforms/k3s.md.
ingressClass:
  # Takes Traefik's place, also for Ingresses that name no class.
  default: true
ambient:
  # With the flannel that k3s includes. Another pod network uses the default folders.
  cni:
    confDir: /var/lib/rancher/k3s/agent/etc/cni/net.d
    binDir: /var/lib/rancher/k3s/data/cni
