# An Ingress for the same echo service (apply gateway.yaml first, which defines it):
#   kubectl -n meshgate-example get ingress echo
#   curl -H 'Host: ingress.example' http://ADDRESS/
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: echo
  namespace: meshgate-example
spec:
  ingressClassName: meshgate
  rules:
  - host: ingress.example
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service:
            name: echo
            port: {number: 80}
