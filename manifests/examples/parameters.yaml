# A Gateway for internal clients: behind the company's load balancer, with longer timeouts and no access log.
apiVersion: meshgate.dev/v1alpha1
kind: GatewayParameters
metadata:
  name: internal
  namespace: meshgate-example
spec:
  service:
    loadBalancerClass: example.com/internal
  trustedProxies: [10.0.0.0/8]
  accessLog: false
  timeouts:
    idle: 10m
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata:
  name: internal
  namespace: meshgate-example
spec:
  gatewayClassName: meshgate
  infrastructure:
    parametersRef:
      group: meshgate.dev
      kind: GatewayParameters
      name: internal
  listeners:
  - name: http
    port: 80
    protocol: HTTP
