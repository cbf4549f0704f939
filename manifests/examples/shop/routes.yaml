# The shop's routes. All attach to both listeners of edge/web, unless they name one.

# The fallback for requests that match no other route.
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: storefront
  namespace: shop
spec:
  parentRefs:
    - name: web
      namespace: edge
  hostnames: [shop.example]
  rules:
    - name: front
      matches:
        - path: {type: PathPrefix, value: /}
      backendRefs:
        - name: storefront
          port: 80
---
# The cart runs only on node-b, so requests from other nodes go through the tunnel.
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: cart
  namespace: shop
spec:
  parentRefs:
    - name: web
      namespace: edge
  hostnames: [shop.example]
  rules:
    - name: health # an exact path wins over any prefix
      matches:
        - path: {type: Exact, value: /cart/health}
      filters:
        - type: ResponseHeaderModifier
          responseHeaderModifier:
            set:
              - name: Cache-Control
                value: no-store
      backendRefs:
        - name: cart
          port: 80
    - name: cart
      matches:
        - path: {type: PathPrefix, value: /cart}
      timeouts:
        request: 10s
        backendRequest: 3s
      backendRefs:
        - name: cart
          port: 80
---
# A canary of the checkout gets a fifth of the requests, and every request that opts in.
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: checkout-canary
  namespace: shop
spec:
  parentRefs:
    - name: web
      namespace: edge
  hostnames: [shop.example]
  rules:
    - name: asked-for
      matches:
        - path: {type: PathPrefix, value: /checkout}
          headers:
            - name: x-canary
              value: always
      backendRefs:
        - name: checkout-canary
          port: 80
    - name: split
      matches:
        - path: {type: PathPrefix, value: /checkout}
      backendRefs:
        - name: checkout
          port: 80
          weight: 80
        - name: checkout-canary
          port: 80
          weight: 20
---
# Matches by regular expression, query parameter and method.
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: products
  namespace: shop
spec:
  parentRefs:
    - name: web
      namespace: edge
  hostnames: [shop.example]
  rules:
    - name: product-page
      matches:
        - path: {type: RegularExpression, value: "/products/[0-9]+(/reviews)?"}
          method: GET
      filters:
        - type: RequestHeaderModifier
          requestHeaderModifier:
            set:
              - name: X-Page
                value: product
      backendRefs:
        - name: storefront
          port: 80
    - name: search
      matches:
        - path: {type: Exact, value: /search}
          queryParams:
            - name: beta
              value: "1"
      backendRefs:
        - name: checkout-canary
          port: 80
---
# Paths that moved: one is rewritten, the other is redirected.
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: moved
  namespace: shop
spec:
  parentRefs:
    - name: web
      namespace: edge
  hostnames: [shop.example]
  rules:
    - name: old-cart # /basket/items becomes /cart/items
      matches:
        - path: {type: PathPrefix, value: /basket}
      filters:
        - type: URLRewrite
          urlRewrite:
            path:
              type: ReplacePrefixMatch
              replacePrefixMatch: /cart
      backendRefs:
        - name: cart
          port: 80
    - name: old-shop
      matches:
        - path: {type: PathPrefix, value: /old}
      filters:
        - type: RequestRedirect
          requestRedirect:
            statusCode: 301
            path:
              type: ReplacePrefixMatch
              replacePrefixMatch: /
---
# Accounts need HTTPS, so plain HTTP requests are redirected.
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: account-to-https
  namespace: shop
spec:
  parentRefs:
    - name: web
      namespace: edge
      sectionName: http
  hostnames: [shop.example]
  rules:
    - matches:
        - path: {type: PathPrefix, value: /account}
      filters:
        - type: RequestRedirect
          requestRedirect:
            scheme: https
            port: 8443
            statusCode: 308
