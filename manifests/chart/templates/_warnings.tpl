{{/*
Sentences about values that do not do what they say, as a JSON array. Each starts with the key. Earlier releases accepted
these values, so an error would stop an upgrade that works. Refuse a new value in checks/ instead.
*/}}
{{- define "meshgate.warnings" -}}
{{- $warnings := list }}
{{- if eq (toString .Values.enabled) "false" }}
{{- $warnings = append $warnings "enabled is false, but meshgate is installed: the value works only as the `condition` of a dependency in a parent chart." }}
{{- end }}

{{- $global := .Values.global | default dict }}
{{- if and $global.imageRegistry (not (include "meshgate.globalRegistry" .)) }}
{{- $warnings = append $warnings "global.imageRegistry is ignored: it must be a host and an optional path, such as registry.example:5000/mirror." }}
{{- end }}
{{- if has "" (include "meshgate.secretNames" $global.imagePullSecrets | fromJsonArray) }}
{{- $warnings = append $warnings "global.imagePullSecrets has an entry that is ignored: each must be a name, or {name: NAME}." }}
{{- end }}
{{- /* Below a parent, the other keys are those of other charts. */}}
{{- if .Chart.IsRoot }}
{{- range $key, $_ := omit $global "imageRegistry" "imagePullSecrets" }}
{{- $warnings = append $warnings (printf "global.%s is ignored: this chart reads only global.imageRegistry and global.imagePullSecrets." $key) }}
{{- end }}
{{- end }}

{{- $labels := dict "commonLabels" .Values.commonLabels }}
{{- range $key, $section := dict "gateway" .Values.gateway "reconciler" .Values.reconciler "ambient.helper" .Values.ambient.helper }}
{{- $_ := set $labels (print $key ".labels") $section.labels }}
{{- $_ = set $labels (print $key ".podLabels") $section.podLabels }}
{{- $surge := toString (dig "maxSurge" 1 $section) }}
{{- if and (ne $surge "1") (ne $surge (toString (dig "updateStrategy" "rollingUpdate" "maxSurge" $surge $section))) }}
{{- $warnings = append $warnings (printf "%s.maxSurge is ignored, because %s.updateStrategy has its own: remove one." $key $key) }}
{{- end }}
{{- end }}
{{- range $key, $map := $labels }}
{{- range $label, $_ := pick ($map | default dict) "app.kubernetes.io/name" "app.kubernetes.io/part-of" }}
{{- $warnings = append $warnings (printf "%s.%s is ignored where the chart sets that label, because meshgate finds its pods by it." $key $label) }}
{{- end }}
{{- end }}

{{- /* Both roles accept every key of the configuration file. One map may serve both, so equal values pass. */}}
{{- $gateway := .Values.gateway.config | default dict }}
{{- $reconciler := .Values.reconciler.config | default dict }}
{{- $trafficKeys := list "accessLog" "debugHeaders" "extraAddresses" "lowPortOffset" "maxHeaderBytes" "maxRequestsPerEndpoint" "memoryLimitBytes" }}
{{- range concat $trafficKeys (list "proxyProtocolFrom" "threads" "traces" "trustedProxies" "underscoresInHeaders" "upstreamIdleSeconds") }}
{{- if and (hasKey $reconciler .) (ne (toJson (get $reconciler .)) (toJson (get $gateway .))) }}
{{- $warnings = append $warnings (printf "reconciler.config.%s has no effect on traffic, which only gateways carry: set it in gateway.config." .) }}
{{- end }}
{{- end }}
{{- range $key, $value := pick ($gateway.kubernetes | default dict) "acceptBypassedPolicies" "issuerSecret" "lease" "mesh" "publish" }}
{{- if ne (toJson $value) (toJson (get ($reconciler.kubernetes | default dict) $key)) }}
{{- $warnings = append $warnings (printf "gateway.config.kubernetes.%s is ignored, because only reconcilers use it: set it in reconciler.config." $key) }}
{{- end }}
{{- end }}
{{- $reconcilerFile := include "meshgate.reconcilerConfig" . | fromYaml }}
{{- if and .Values.issuerSecret (ne .Values.issuerSecret $reconcilerFile.kubernetes.issuerSecret) }}
{{- $warnings = append $warnings "issuerSecret is ignored, because reconciler.config.kubernetes has its own: remove one." }}
{{- end }}
{{- if and (.Values.parameters).http3 (not $reconcilerFile.http3) }}
{{- $warnings = append $warnings "parameters.http3 has no effect without http3.enabled=true." }}
{{- end }}

{{- /* A pod's certificate lasts 24 hours and is renewed after 12, but only by the gateway that serves the node. */}}
{{- if and (gt (int .Values.gateway.drainSeconds) 43200) (or .Values.mesh.enabled .Values.ambient.enabled) }}
{{- $effect := "A replaced gateway no longer renews its pods' certificates, so their connections to other nodes can be closed after 12 hours." }}
{{- $warnings = append $warnings (print "gateway.drainSeconds is more than 12 hours. " $effect) }}
{{- end }}
{{- toJson $warnings }}
{{- end }}
