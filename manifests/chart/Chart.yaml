apiVersion: v2
name: meshgate
description: A Gateway API and Ingress controller, and a service mesh without sidecars
type: application
version: 0.4.0
appVersion: 0.4.0
# The suffix admits versions such as v1.33.1-eks-1234.
kubeVersion: ">=1.30.0-0"
keywords: [gateway-api, ingress, service-mesh]
