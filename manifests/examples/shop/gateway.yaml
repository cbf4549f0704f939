# The shop's Gateway: HTTP and HTTPS for one host.
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata:
  name: web
  namespace: edge
spec:
  gatewayClassName: meshgate
  infrastructure:
    parametersRef:
      group: meshgate.dev
      kind: GatewayParameters
      name: node-ports
  listeners:
    - name: http
      port: 8080
      protocol: HTTP
      hostname: shop.example
      allowedRoutes:
        namespaces:
          from: Selector # only namespaces with this label
          selector:
            matchLabels:
              meshgate.dev/edge-access: "true"
    - name: https
      port: 8443
      protocol: HTTPS
      hostname: shop.example
      tls:
        mode: Terminate
        certificateRefs:
          - name: shop-tls
            namespace: certs # another namespace: needs the ReferenceGrant below
      allowedRoutes:
        namespaces:
          from: Selector
          selector:
            matchLabels:
              meshgate.dev/edge-access: "true"
---
# The owner of the certificates allows Gateways of `edge` to use this one.
apiVersion: gateway.networking.k8s.io/v1beta1
kind: ReferenceGrant
metadata:
  name: edge-may-use-shop-tls
  namespace: certs
spec:
  from:
    - group: gateway.networking.k8s.io
      kind: Gateway
      namespace: edge
  to:
    - group: ""
      kind: Secret
      name: shop-tls
---
# Clients reach the Gateway at a port of each node, so the cluster needs no load balancer.
apiVersion: meshgate.dev/v1alpha1
kind: GatewayParameters
metadata:
  name: node-ports
  namespace: edge
spec:
  service:
    type: NodePort
