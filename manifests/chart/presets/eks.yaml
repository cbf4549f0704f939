# EKS with the AWS Load Balancer Controller: public Network Load Balancers. See docs/platforms/eks.md.
parameters:
  # Keeps UDP out of the Services of HTTPS listeners.
  http3: false
  service:
    loadBalancerClass: service.k8s.aws/nlb
    annotations:
      service.beta.kubernetes.io/aws-load-balancer-scheme: internet-facing
      service.beta.kubernetes.io/aws-load-balancer-nlb-target-type: instance
