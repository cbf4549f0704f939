# EKS Auto Mode: public Network Load Balancers. See docs/platforms/eks.md.
parameters:
  # Keeps UDP out of the Services of HTTPS listeners.
  http3: false
  service:
    loadBalancerClass: eks.amazonaws.com/nlb
    annotations:
      service.beta.kubernetes.io/aws-load-balancer-scheme: internet-facing
      service.beta.kubernetes.io/aws-load-balancer-nlb-target-type: ip
      # IP targets hide clients' addresses by default.
      service.beta.kubernetes.io/aws-load-balancer-target-group-attributes: preserve_client_ip.enabled=true
