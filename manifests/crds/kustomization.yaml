# The CRDs of the Gateway API, as released with v1.6.3 (experimental channel, without XBackend and
# XBackendTrafficPolicy). Copyright The Kubernetes Authors, Apache-2.0, https://github.com/kubernetes-sigs/gateway-api.
#   kubectl apply --server-side -k manifests/crds
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- gateway.networking.k8s.io_backendtlspolicies.yaml
- gateway.networking.k8s.io_gatewayclasses.yaml
- gateway.networking.k8s.io_gateways.yaml
- gateway.networking.k8s.io_grpcroutes.yaml
- gateway.networking.k8s.io_httproutes.yaml
- gateway.networking.k8s.io_listenersets.yaml
- gateway.networking.k8s.io_referencegrants.yaml
- gateway.networking.k8s.io_tcproutes.yaml
- gateway.networking.k8s.io_tlsroutes.yaml
- gateway.networking.k8s.io_udproutes.yaml
- gateway.networking.k8s.io_vap_safeupgrades.yaml
- gateway.networking.x-k8s.io_xmeshes.yaml
