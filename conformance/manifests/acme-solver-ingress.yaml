# The Ingress that cert-manager creates for an HTTP-01 challenge.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: cm-acme-http-solver-$name
  annotations: {nginx.ingress.kubernetes.io/whitelist-source-range: "0.0.0.0/0,::/0"}
spec:
  ingressClassName: meshgate
  rules:
  - host: $name.test
    http:
      paths:
      - path: /.well-known/acme-challenge/$token
        pathType: Exact
        backend: {service: {name: cm-acme-http-solver-$name, port: {number: 8089}}}
