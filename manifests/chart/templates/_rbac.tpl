{{/* What reconcilers may do outside their own namespace. manifests/base/rbac.yaml gives the reason for each rule. */}}
{{- define "meshgate.reconcilerRules" -}}
- apiGroups: [gateway.networking.k8s.io]
  resources:
  - backendtlspolicies
  - gatewayclasses
  - gateways
  - grpcroutes
  - httproutes
  - listenersets
  - referencegrants
  - tcproutes
  - tlsroutes
  - udproutes
  verbs: [get, list, watch]
- apiGroups: [gateway.networking.x-k8s.io]
  resources: [xbackends, xbackendtrafficpolicies, xlistenersets, xmeshes, xtelemetrypolicies]
  verbs: [get, list, watch]
- apiGroups: [meshgate.dev]
  resources: [authorizationpolicies, egresspolicies, gatewayparameters, routepolicies]
  verbs: [get, list, watch]
- apiGroups: [networking.k8s.io]
  resources: [ingresses, ingressclasses, networkpolicies]
  verbs: [get, list, watch]
- apiGroups: [policy.networking.k8s.io]
  resources: [clusternetworkpolicies]
  verbs: [get, list, watch]
- apiGroups: [certificates.k8s.io]
  resources: [clustertrustbundles]
  verbs: [get, list, watch]
- apiGroups: [""]
  resources: [namespaces, nodes, pods, services]
  verbs: [get, list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch]
- apiGroups: [multicluster.x-k8s.io]
  resources: [serviceimports]
  verbs: [get, list, watch]
- apiGroups: [inference.networking.k8s.io]
  resources: [inferencepools]
  verbs: [get, list, watch]
- apiGroups: [""]
  resources: [configmaps, secrets]
  verbs: [get, list, watch]
- apiGroups: [gateway.networking.k8s.io]
  resources:
  - backendtlspolicies/status
  - gatewayclasses/status
  - gateways/status
  - grpcroutes/status
  - httproutes/status
  - listenersets/status
  - tcproutes/status
  - tlsroutes/status
  - udproutes/status
  verbs: [patch, update]
- apiGroups: [gateway.networking.x-k8s.io]
  resources: [xbackends/status, xbackendtrafficpolicies/status, xmeshes/status, xtelemetrypolicies/status]
  verbs: [patch, update]
- apiGroups: [inference.networking.k8s.io]
  resources: [inferencepools/status]
  verbs: [patch, update]
- apiGroups: [meshgate.dev]
  resources: [authorizationpolicies/status, egresspolicies/status, routepolicies/status]
  verbs: [patch, update]
- apiGroups: [networking.k8s.io]
  resources: [ingresses/status]
  verbs: [patch, update]
- apiGroups: [apiextensions.k8s.io]
  resources: [customresourcedefinitions]
  resourceNames: [gateways.gateway.networking.k8s.io]
  verbs: [get]
- apiGroups: [""]
  resources: [services]
  verbs: [create, delete, patch, update]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [create, delete, patch, update]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices/restricted]
  verbs: [create]
- apiGroups: [gateway.networking.k8s.io]
  resources: [gateways/finalizers]
  verbs: [update]
- apiGroups: [""]
  resources: [events]
  verbs: [create]
- apiGroups: [authentication.k8s.io]
  resources: [tokenreviews]
  verbs: [create]
{{- if (.Values.scaleToZero).enabled }}
- apiGroups: [apps]
  resources: [deployments, statefulsets]
  verbs: [list, watch]
- apiGroups: [apps]
  resources: [deployments/scale, statefulsets/scale]
  verbs: [patch]
{{- end }}
{{- end }}

{{/* The reconcilers' rules as a JSON object, divided between the whole `cluster` and each watched `namespace`. */}}
{{- define "meshgate.reconcilerRulesByScope" -}}
{{- $clusterScoped := list "clusternetworkpolicies" "clustertrustbundles" "customresourcedefinitions" "gatewayclasses" "ingressclasses" "namespaces" "nodes" "tokenreviews" "xmeshes" }}
{{- /* docs/guides/namespaces.md says why. */}}
{{- $readEverywhere := list "authorizationpolicies" "egresspolicies" "networkpolicies" "pods" }}
{{- if .Values.ambient.enabled }}
{{- $readEverywhere = concat $readEverywhere (list "endpointslices" "services") }}
{{- end }}
{{- $rules := dict "cluster" list "namespace" list }}
{{- range $rule := include "meshgate.reconcilerRules" . | fromYamlArray }}
{{- $resources := dict }}
{{- range $rule.resources }}
{{- $isExempt := or (has (trimSuffix "/status" .) $clusterScoped) (and (has . $readEverywhere) (has "watch" $rule.verbs)) }}
{{- $scope := ternary "cluster" "namespace" (or $isExempt (empty $.Values.watchNamespaces)) }}
{{- $_ := set $resources $scope (append (get $resources $scope | default list) .) }}
{{- end }}
{{- range $scope, $names := $resources }}
{{- $_ := set $rules $scope (append (get $rules $scope) (set (deepCopy $rule) "resources" $names)) }}
{{- end }}
{{- end }}
{{- toJson $rules }}
{{- end }}
