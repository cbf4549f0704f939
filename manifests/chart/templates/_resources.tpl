{{/* The resources of containers. */}}

{{/* A Kubernetes quantity as a plain number. */}}
{{- define "meshgate.quantity" -}}
{{- $text := toString . }}
{{- $factors := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "E" 1e18 }}
{{- $binary := 1 }}
{{- range list "Ki" "Mi" "Gi" "Ti" "Pi" "Ei" }}
{{- $binary = mul $binary 1024 }}
{{- $_ := set $factors . $binary }}
{{- end }}
{{- $suffix := regexFind "[a-zA-Z]+$" $text }}
{{- mulf (trimSuffix $suffix $text) (get $factors $suffix) }}
{{- end }}

{{/*
The resources of a gateway. Its init containers have the same: they satisfy any quota that the gateway does, and add
nothing to the pod's total.
*/}}
{{- define "meshgate.gatewayResources" -}}
{{- $resources := deepCopy (.Values.gateway.resources | default dict) }}
{{- /* The default request yields to a lower limit, which was valid with the smaller default of 0.2.0. */}}
{{- $limit := dig "limits" "memory" "" $resources }}
{{- $request := toString (dig "requests" "memory" "" $resources) }}
{{- if and $limit (eq $request "256Mi") }}
{{- if lt (include "meshgate.quantity" $limit | float64) (include "meshgate.quantity" $request | float64) }}
{{- $_ := set $resources.requests "memory" $limit }}
{{- end }}
{{- end }}
{{- toYaml $resources }}
{{- end }}

{{/* The resources of a helper. If a ResourceQuota demands a memory limit and it has none, it gets the gateway's. */}}
{{- define "meshgate.helperResources" -}}
{{- $resources := deepCopy (.Values.ambient.helper.resources | default dict) }}
{{- $gatewayLimit := dig "resources" "limits" "memory" "" .Values.gateway }}
{{- if and $gatewayLimit (not (dig "limits" "memory" "" $resources)) }}
{{- range (lookup "v1" "ResourceQuota" (include "meshgate.namespace" .) "").items }}
{{- if dig "spec" "hard" "limits.memory" "" . }}
{{- $_ := set $resources "limits" (set ($resources.limits | default dict) "memory" $gatewayLimit) }}
{{- end }}
{{- end }}
{{- end }}
{{- toYaml $resources }}
{{- end }}
