# Requires an API key on the route of gateway.yaml, and allows each key five requests an hour across all nodes:
#   kubectl -n meshgate-example describe routepolicy echo
#   curl -H 'Host: echo.example' -H 'X-API-Key: replace-with-a-random-key' http://ADDRESS/
apiVersion: v1
kind: Secret
metadata:
  name: echo-clients
  namespace: meshgate-example
stringData:
  mobile-app: replace-with-a-random-key
---
apiVersion: meshgate.dev/v1alpha1
kind: RoutePolicy
metadata:
  name: echo
  namespace: meshgate-example
spec:
  targetRefs:
  - {kind: HTTPRoute, name: echo}
  apiKeys:
    secretRefs: [{name: echo-clients}]
  rateLimits:
  - {requests: 5, per: 1h, key: {type: APIKey}}
