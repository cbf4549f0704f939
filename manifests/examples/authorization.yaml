# The pods of `cart` accept GET requests from the service account `web`, and any request through the Gateway `web`.
apiVersion: meshgate.dev/v1alpha1
kind: AuthorizationPolicy
metadata:
  name: cart
  namespace: meshgate-example
spec:
  targetRefs:
  - kind: Pod
    selector: {matchLabels: {app: cart}}
  rules:
  - sources:
    - type: ServiceAccount
      serviceAccount: {name: web}
    httpAttributes: {methods: [GET]}
  - sources:
    - type: Gateway
      gateway: {name: web}
---
# The Gateway `web` accepts only requests for paths below /shop and /static.
apiVersion: meshgate.dev/v1alpha1
kind: AuthorizationPolicy
metadata:
  name: web
  namespace: meshgate-example
spec:
  targetRefs:
  - kind: Gateway
    name: web
  rules:
  - httpAttributes:
      paths: [{value: /shop}, {value: /static}]
