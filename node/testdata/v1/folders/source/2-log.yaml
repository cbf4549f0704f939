apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: meshgate}
spec: {controller: meshgate.dev/ingress-controller}
---
apiVersion: v1
kind: Secret
metadata: {name: users, namespace: shop}
data: {auth: YWRhOiRhcHIxJFdmek56aGNNJHNrZ1N5cm1xZUNjMlg0U2Z5YVhILi4K}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: admin
  namespace: shop
  annotations: {nginx.ingress.kubernetes.io/auth-type: basic, nginx.ingress.kubernetes.io/auth-secret: users}
spec:
  ingressClassName: meshgate
  rules:
  - host: a.test
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: cart, port: {number: 80}}}}]}
