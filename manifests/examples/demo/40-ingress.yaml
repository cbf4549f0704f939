# meshgate also serves Ingresses.
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: meshgate
spec:
  controller: meshgate.dev/ingress-controller
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: intranet
  namespace: legacy
spec:
  ingressClassName: meshgate
  defaultBackend: # for requests that match no rule
    service:
      name: intranet
      port:
        number: 80
  rules:
    - host: intranet.example
      http:
        paths:
          - path: /wiki # /wiki and /wiki/..., not /wikis
            pathType: Prefix
            backend:
              service:
                name: intranet
                port:
                  name: http
          - path: /login # only /login
            pathType: Exact
            backend:
              service:
                name: intranet
                port:
                  number: 80
