# The pod and the Service that cert-manager creates for an HTTP-01 challenge.
apiVersion: v1
kind: Pod
metadata:
  name: cm-acme-http-solver-$name
  labels: {acme.cert-manager.io/http01-solver: "true", acme.cert-manager.io/http-domain: $name}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: acmesolver
    image: meshgate-lab.test/acme:1
    imagePullPolicy: Never
    args: [solve, "$token", "$response"]
    ports: [{name: http, containerPort: 8089}]
---
apiVersion: v1
kind: Service
metadata: {name: cm-acme-http-solver-$name}
spec:
  type: NodePort
  selector: {acme.cert-manager.io/http01-solver: "true", acme.cert-manager.io/http-domain: $name}
  ports: [{name: http, port: 8089, targetPort: 8089}]
