# The labels decide which routes may attach to the Gateway (see gateway.yaml).
apiVersion: v1
kind: Namespace
metadata:
  name: edge
  labels:
    meshgate.dev/team: platform
---
apiVersion: v1
kind: Namespace
metadata:
  name: certs
  labels:
    meshgate.dev/team: platform
---
apiVersion: v1
kind: Namespace
metadata:
  name: shop
  labels:
    meshgate.dev/team: shop
    meshgate.dev/edge-access: "true" # its routes may attach to edge/web
---
apiVersion: v1
kind: Namespace
metadata:
  name: team-b
  labels:
    meshgate.dev/team: b
