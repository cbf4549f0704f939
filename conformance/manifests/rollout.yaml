# What `lifecycle rollout` restarts, with the Services, routes and the Gateway by which it is asked. On SIGTERM its pods take no
# more connections at once: nobody waits for kube-proxies here.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 4
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: DoNotSchedule
        labelSelector: {matchLabels: {app: web}}
        matchLabelKeys: [pod-template-hash]
      containers:
      - name: web
        image: meshgate-lab.test/web:1
        imagePullPolicy: Never
        args: [serve, ":8080", 0s]
        env: [{name: QUIET, value: "yes"}]
        # Without a request pods get next to no CPU while others start, and neither does the client below.
        resources: {requests: {cpu: 50m}}
        readinessProbe: {httpGet: {path: /ready, port: 8080}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports:
  - {name: http, port: 80, targetPort: 8080, appProtocol: http}
  - {name: grpc, port: 81, targetPort: 8080, appProtocol: kubernetes.io/h2c}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: web}
spec:
  gatewayClassName: meshgate
  listeners:
  - {name: http, port: 80, protocol: HTTP}
  - {name: grpc, port: 81, protocol: HTTP}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: http}
spec:
  parentRefs:
  - {name: web, sectionName: http}
  - {group: "", kind: Service, name: web, port: 80}
  rules: [{backendRefs: [{name: web, port: 80}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {name: grpc}
spec:
  parentRefs:
  - {name: web, sectionName: grpc}
  - {group: "", kind: Service, name: web, port: 81}
  rules: [{backendRefs: [{name: web, port: 81}]}]
---
# On the first node, so that some of the pods that it asks are on its own node and some are not.
apiVersion: v1
kind: Pod
metadata: {name: client}
spec:
  nodeName: node1
  terminationGracePeriodSeconds: 0
  containers:
  - {name: client, image: "meshgate-lab.test/web:1", imagePullPolicy: Never, args: [serve], resources: {requests: {cpu: 100m}}}
