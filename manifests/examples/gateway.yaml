# A Gateway with a route to a small echo service. Its address is that of the Service which meshgate
# creates for it:
#   kubectl -n meshgate-example get gateway web
#   curl -H 'Host: echo.example' http://ADDRESS/
apiVersion: v1
kind: Namespace
metadata:
  name: meshgate-example
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata:
  name: web
  namespace: meshgate-example
spec:
  gatewayClassName: meshgate
  listeners:
  - name: http
    port: 80
    protocol: HTTP
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: echo
  namespace: meshgate-example
spec:
  parentRefs:
  - name: web
  hostnames: [echo.example]
  rules:
  - backendRefs:
    - name: echo
      port: 80
---
apiVersion: v1
kind: Service
metadata:
  name: echo
  namespace: meshgate-example
spec:
  selector: {app: echo}
  ports:
  - port: 80
    targetPort: 3000
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: echo
  namespace: meshgate-example
spec:
  replicas: 2
  selector:
    matchLabels: {app: echo}
  template:
    metadata:
      labels: {app: echo}
    spec:
      containers:
      - name: echo
        image: registry.k8s.io/gateway-api/echo-basic:v1.5.1
        ports:
        - containerPort: 3000
        env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: NAMESPACE
          valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
