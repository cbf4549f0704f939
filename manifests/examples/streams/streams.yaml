# Layer 4 routes: a database by TLS passthrough, the same database with TLS terminated at the
# Gateway, a queue over TCP, and DNS over TCP and UDP.
apiVersion: v1
kind: Namespace
metadata:
  name: data
---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata:
  name: meshgate
spec:
  controllerName: meshgate.dev/gateway-controller
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata:
  name: streams
  namespace: data
spec:
  gatewayClassName: meshgate
  listeners:
    # These share a port. The client's SNI selects the listener with the most specific hostname.
    - name: through
      port: 5433
      protocol: TLS
      hostname: "*.db.example.com"
      tls: {mode: Passthrough}
    - name: ends
      port: 5433
      protocol: TLS
      hostname: reports.db.example.com
      tls:
        mode: Terminate
        certificateRefs: [{name: reports}]
    - {name: queue, port: 5672, protocol: TCP}
    # TCP and UDP ports are independent, so both can use 53.
    - {name: dns-tcp, port: 53, protocol: TCP}
    - {name: dns, port: 53, protocol: UDP}
---
apiVersion: gateway.networking.k8s.io/v1
kind: TLSRoute
metadata: {name: orders, namespace: data}
spec:
  parentRefs: [{name: streams, sectionName: through}]
  hostnames: [orders.db.example.com]
  rules:
    - backendRefs: [{name: orders, port: 5432}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: TLSRoute
metadata: {name: reports, namespace: data}
spec:
  parentRefs: [{name: streams, sectionName: ends}]
  hostnames: [reports.db.example.com]
  rules:
    # Weights apply to connections: nine in ten go to the first backend.
    - backendRefs:
        - {name: reports, port: 5432, weight: 90}
        - {name: reports-next, port: 5432, weight: 10}
---
apiVersion: gateway.networking.k8s.io/v1
kind: TCPRoute
metadata: {name: queue, namespace: data}
spec:
  parentRefs: [{name: streams, sectionName: queue}]
  rules:
    - backendRefs: [{name: queue, port: 5672}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: TCPRoute
metadata: {name: dns, namespace: data}
spec:
  parentRefs: [{name: streams, sectionName: dns-tcp}]
  rules:
    - backendRefs: [{name: dns, port: 53}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: UDPRoute
metadata: {name: dns, namespace: data}
spec:
  parentRefs: [{name: streams, sectionName: dns}]
  rules:
    - backendRefs: [{name: dns, port: 53}]
