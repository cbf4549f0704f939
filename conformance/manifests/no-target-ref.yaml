# A Service whose one endpoint is ready on a node, but names no pod. Nothing connects to it.
apiVersion: v1
kind: Service
metadata: {name: anonymous}
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local
  ports: [{port: 80}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: anonymous
  labels: {kubernetes.io/service-name: anonymous}
addressType: IPv4
ports: [{name: "", port: 80}]
endpoints: [{addresses: [192.0.2.1], nodeName: node1, conditions: {ready: true}}]
