# AKS: public addresses on the Standard Load Balancer. See docs/platforms/aks.md.
parameters:
  service:
    annotations:
      # In minutes. The default of 4 would drop quiet WebSockets and TCP streams.
      service.beta.kubernetes.io/azure-load-balancer-tcp-idle-timeout: "30"
