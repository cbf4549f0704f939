# k3s with its ServiceLB and without Traefik. See docs/platforms/k3s.md.
ingressClass:
  # Takes Traefik's place, also for Ingresses that name no class.
  default: true
