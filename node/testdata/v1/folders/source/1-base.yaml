apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: meshgate}
spec: {controllerName: meshgate.dev/gateway-controller}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: web, namespace: shop}
spec:
  gatewayClassName: meshgate
  listeners:
  - {name: http, port: 18080, protocol: HTTP}
  - {name: https, port: 18443, protocol: HTTPS, tls: {certificateRefs: [{name: tls}]}}
---
apiVersion: v1
kind: Secret
metadata: {name: tls, namespace: shop}
type: kubernetes.io/tls
data: {tls.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUJpVENDQVMrZ0F3SUJBZ0lVWXo1cm81anhZZTVoT0RQYlBCOUQ3a3FjSkZRd0NnWUlLb1pJemowRUF3SXcKRVRFUE1BMEdBMVVFQXd3R1lTNTBaWE4wTUNBWERUSTJNVEl5TmpBMU1UY3dOVm9ZRHpJeE1qWXhNakF5TURVeApOekExV2pBUk1ROHdEUVlEVlFRRERBWmhMblJsYzNRd1dUQVRCZ2NxaGtqT1BRSUJCZ2dxaGtqT1BRTUJCd05DCkFBUXc3UzZTQmc4eVRsczRORUYxK1JJaUtNUzN5QjBFUm5CNEJBWHdOYlh3cTFHcHozNDB4TWtnYy8zMHVQaDQKa2NyU050TDNjQkRKMWEzRkhEUFlid0c0bzJNd1lUQWRCZ05WSFE0RUZnUVV4S20rYU95RUVMUDRHaC9FVmIrVwplZWNDUFI4d0h3WURWUjBqQkJnd0ZvQVV4S20rYU95RUVMUDRHaC9FVmIrV2VlY0NQUjh3RVFZRFZSMFJCQW93CkNJSUdZUzUwWlhOME1Bd0dBMVVkRXdFQi93UUNNQUF3Q2dZSUtvWkl6ajBFQXdJRFNBQXdSUUloQUpzcTc3dkYKR0hIVE4zRTJ3c0JndE9BbWhmWmVjbGhqdTUvOWdNbUNhb1FUQWlCc3Z0czRiNTNKM1REY2ZLOGVFYU1EY0RJdwo3Y0RweWczYlA2RnozUFd0Z3c9PQotLS0tLUVORCBDRVJUSUZJQ0FURS0tLS0tCg==, tls.key: LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tCk1JR0hBZ0VBTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEJHMHdhd0lCQVFRZytWSWw1dWN2OW9GTVZ6eUwKRjh1VkxyZGluVllRd2FHbEFPRFZOL09UR25taFJBTkNBQVF3N1M2U0JnOHlUbHM0TkVGMStSSWlLTVMzeUIwRQpSbkI0QkFYd05iWHdxMUdwejM0MHhNa2djLzMwdVBoNGtjclNOdEwzY0JESjFhM0ZIRFBZYndHNAotLS0tLUVORCBQUklWQVRFIEtFWS0tLS0tCg==}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: cart, namespace: shop}
spec:
  parentRefs: [{name: web}]
  rules:
  - matches: [{path: {value: /cart}}]
    filters: [{type: ResponseHeaderModifier, responseHeaderModifier: {set: [{name: x-from, value: base}]}}]
    backendRefs: [{name: cart, port: 80}]
---
apiVersion: v1
kind: Service
metadata: {name: cart, namespace: shop}
spec: {ports: [{port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
addressType: IPv4
metadata: {name: cart, namespace: shop, labels: {kubernetes.io/service-name: cart}}
ports: [{port: 18081}]
endpoints: [{addresses: [127.187.9.9], nodeName: n187}]
