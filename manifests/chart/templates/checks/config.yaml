{{- /* Refuses a configuration with which a peer could not start, where the schema cannot tell. node/config has the rules. */}}
{{- if and (hasKey (.Values.gateway.config | default dict) "capture") (not .Values.mesh.enabled) }}
{{- fail "gateway.config.capture needs mesh.enabled=true, which gives gateways the capability NET_ADMIN" }}
{{- end }}
{{- if hasKey (.Values.reconciler.config | default dict) "capture" }}
{{- fail "reconciler.config.capture is only for gateways: move it to gateway.config" }}
{{- end }}
{{- $families := list }}
{{- range dig "config" "capture" "addresses" list .Values.gateway }}
{{- if has (contains ":" .) $families }}
{{- fail "gateway.config.capture.addresses may have only one address of each IP family" }}
{{- end }}
{{- $families = append $families (contains ":" .) }}
{{- end }}
{{- if and .Values.ambient.startupTaint (not .Values.ambient.enabled) }}
{{- fail "ambient.startupTaint needs ambient.enabled=true, or nothing would remove the taint from new nodes" }}
{{- end }}
{{- if and .Values.ambient.startupTaintKey (not .Values.ambient.startupTaint) }}
{{- fail "ambient.startupTaintKey needs ambient.startupTaint=true, or nothing would remove the taint from new nodes" }}
{{- end }}
{{- if hasPrefix "node.kubernetes.io/" (.Values.ambient.startupTaintKey | default "") }}
{{- fail "ambient.startupTaintKey names a taint that Kubernetes itself sets and removes: choose another key" }}
{{- end }}
{{- if and .Values.ambient.startupTaint (not .Values.ambient.cni.enabled) }}
{{- fail "ambient.startupTaint needs ambient.cni.enabled=true, or new nodes would keep the taint" }}
{{- end }}

{{- range $key, $section := pick .Values.AsMap "gateway" "reconciler" }}
{{- $config := $section.config | default dict }}
{{- $lease := dig "kubernetes" "lease" dict $config }}
{{- $deadline := int (dig "renewDeadlineSeconds" 7 $lease) }}
{{- if or (ge $deadline (int (dig "durationSeconds" 10 $lease))) (gt (mul 2 (dig "retryMilliseconds" 1000 $lease)) (mul 1000 $deadline)) }}
{{- fail (printf "%s.config.kubernetes.lease.renewDeadlineSeconds is %d, but must be less than durationSeconds and at least twice retryMilliseconds" $key $deadline) }}
{{- end }}
{{- $publish := dig "kubernetes" "publish" dict $config }}
{{- if and (eq (toString $publish.nodeAddresses) "None") (not $publish.addresses) }}
{{- fail (printf "%s.config.kubernetes.publish.addresses needs an entry while nodeAddresses is None" $key) }}
{{- end }}
{{- if and ($.Values.http3).enabled (not (dig "http3" true $config)) }}
{{- fail (printf "%s.config.http3 is false, but http3.enabled is true: remove the first" $key) }}
{{- end }}
{{- end }}

{{- /* The root file system is read-only. */}}
{{- $log := dig "config" "accessLog" "off" .Values.gateway }}
{{- $opens := has (trim $log | lower) (list "off" "stdout" "stderr") }}
{{- $writable := list "/var/lib/meshgate" "/run/meshgate" "/var/run/meshgate" "/run/meshgate-pod" "/dev" "/proc" }}
{{- range .Values.gateway.extraVolumeMounts }}
{{- if not .readOnly }}
{{- $writable = append $writable (clean .mountPath) }}
{{- end }}
{{- end }}
{{- range $writable }}
{{- $opens = or $opens (hasPrefix (print . "/") (print (clean $log) "/")) }}
{{- end }}
{{- if not $opens }}
{{- fail (printf "gateway.config.accessLog is %q, but must be off, stdout, stderr, or a file below /var/lib/meshgate or a writable mount of gateway.extraVolumeMounts" $log) }}
{{- end }}
