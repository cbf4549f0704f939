# Services and where their pods run. On a cluster, Kubernetes writes the EndpointSlices. In the demo,
# the pods are small echo servers, and those of node n have the addresses 127.n.0.X.
#
#   storefront        node-a, node-b    local or through the tunnel, depending on the peer
#   cart              node-b
#   checkout          node-c
#   checkout-canary   node-a
#   echo (team-b)     all three
#   intranet (legacy) node-c
apiVersion: v1
kind: Service
metadata:
  name: storefront
  namespace: shop
spec:
  selector:
    app: storefront
  ports:
    - name: http
      port: 80
      targetPort: 9080
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: storefront-1
  namespace: shop
  labels:
    kubernetes.io/service-name: storefront
addressType: IPv4
ports:
  - name: http
    port: 9080
    protocol: TCP
endpoints:
  - addresses: [127.1.0.11]
    nodeName: node-a
    conditions: {ready: true}
    targetRef: {kind: Pod, name: storefront-a}
  - addresses: [127.2.0.11]
    nodeName: node-b
    conditions: {ready: true}
    targetRef: {kind: Pod, name: storefront-b}
---
apiVersion: v1
kind: Service
metadata:
  name: cart
  namespace: shop
spec:
  selector:
    app: cart
  ports:
    - name: http
      port: 80
      targetPort: 9080
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: cart-1
  namespace: shop
  labels:
    kubernetes.io/service-name: cart
addressType: IPv4
ports:
  - name: http
    port: 9080
    protocol: TCP
endpoints:
  - addresses: [127.2.0.12]
    nodeName: node-b
    conditions: {ready: true}
    targetRef: {kind: Pod, name: cart-b}
---
apiVersion: v1
kind: Service
metadata:
  name: checkout
  namespace: shop
spec:
  selector:
    app: checkout
  ports:
    - name: http
      port: 80
      targetPort: 9080
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: checkout-1
  namespace: shop
  labels:
    kubernetes.io/service-name: checkout
addressType: IPv4
ports:
  - name: http
    port: 9080
    protocol: TCP
endpoints:
  - addresses: [127.3.0.13]
    nodeName: node-c
    conditions: {ready: true}
    targetRef: {kind: Pod, name: checkout-c}
---
apiVersion: v1
kind: Service
metadata:
  name: checkout-canary
  namespace: shop
spec:
  selector:
    app: checkout-canary
  ports:
    - name: http
      port: 80
      targetPort: 9080
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: checkout-canary-1
  namespace: shop
  labels:
    kubernetes.io/service-name: checkout-canary
addressType: IPv4
ports:
  - name: http
    port: 9080
    protocol: TCP
endpoints:
  - addresses: [127.1.0.14]
    nodeName: node-a
    conditions: {ready: true}
    targetRef: {kind: Pod, name: checkout-canary-a}
---
apiVersion: v1
kind: Service
metadata:
  name: echo
  namespace: team-b
spec:
  selector:
    app: echo
  ports:
    - name: http
      port: 80
      targetPort: 9080
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: echo-1
  namespace: team-b
  labels:
    kubernetes.io/service-name: echo
addressType: IPv4
ports:
  - name: http
    port: 9080
    protocol: TCP
endpoints:
  - addresses: [127.1.0.15]
    nodeName: node-a
    conditions: {ready: true}
    targetRef: {kind: Pod, name: echo-a}
  - addresses: [127.2.0.15]
    nodeName: node-b
    conditions: {ready: true}
    targetRef: {kind: Pod, name: echo-b}
  - addresses: [127.3.0.15]
    nodeName: node-c
    conditions: {ready: true}
    targetRef: {kind: Pod, name: echo-c}
---
apiVersion: v1
kind: Service
metadata:
  name: intranet
  namespace: legacy
spec:
  selector:
    app: intranet
  ports:
    - name: http
      port: 80
      targetPort: 9080
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: intranet-1
  namespace: legacy
  labels:
    kubernetes.io/service-name: intranet
addressType: IPv4
ports:
  - name: http
    port: 9080
    protocol: TCP
endpoints:
  - addresses: [127.3.0.16]
    nodeName: node-c
    conditions: {ready: true}
    targetRef: {kind: Pod, name: intranet-c}
