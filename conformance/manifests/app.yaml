# Pods on one node, which the other nodes reach by the tunnel. They answer HTTP, and echo WebSocket messages at /echo.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2 # a peer opens at most 1,024 streams to one endpoint
  selector: {matchLabels: {app: web}}
  template:
    metadata:
      labels: {app: web}
    spec:
      nodeName: node1
      terminationGracePeriodSeconds: 1
      containers:
      - name: web
        image: meshgate-lab.test/web:1
        imagePullPolicy: Never
        args: [serve]
        env: [{name: QUIET, value: "1"}]
        readinessProbe: {httpGet: {path: /ready, port: 8080}, periodSeconds: 2, timeoutSeconds: 5}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080}]
