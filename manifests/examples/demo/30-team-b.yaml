# Team B's API: one route for every host below api.example, with a backend on each node.
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: echo
  namespace: team-b
spec:
  parentRefs:
    - name: api
  rules: # without hostnames: whatever the listener serves
    - backendRefs: # without matches: every path
        - name: echo
          port: 80
    - matches:
        - path: {type: PathPrefix, value: /orders}
      backendRefs:
        - name: orders
          port: 80
        - name: echo # the standby
          port: 80
          weight: 0
---
# While `orders` cannot serve, its requests go to `echo`. To see that, mark the pod below as not ready.
apiVersion: meshgate.dev/v1alpha1
kind: RoutePolicy
metadata:
  name: standby
  namespace: team-b
spec:
  targetRefs:
    - {kind: HTTPRoute, name: echo}
  backend:
    standby:
      - name: echo
---
apiVersion: v1
kind: Service
metadata:
  name: orders
  namespace: team-b
spec:
  ports:
    - name: http
      port: 80
      targetPort: 9080
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: orders-1
  namespace: team-b
  labels:
    kubernetes.io/service-name: orders
addressType: IPv4
ports:
  - name: http
    port: 9080
    protocol: TCP
endpoints:
  - addresses: [127.3.0.17]
    nodeName: node-c
    conditions: {ready: true}
    targetRef: {kind: Pod, name: orders-c}
