{{- /* Refuses what would defeat the handover. The schema could reject most of it too, but could not give the reason. */}}
{{- $reason := "a node's new pod has to start beside the old one to take over from it" }}
{{- range $key, $section := dict "gateway" .Values.gateway "ambient.helper" .Values.ambient.helper }}
{{- $type := dig "updateStrategy" "type" "RollingUpdate" $section }}
{{- if ne $type "RollingUpdate" }}
{{- fail (printf "%s.updateStrategy.type is %s, but must be RollingUpdate: %s" $key $type $reason) }}
{{- end }}
{{- $rolling := dig "updateStrategy" "rollingUpdate" dict $section }}
{{- range $path, $surge := dict "maxSurge" (dig "maxSurge" 1 $section) "updateStrategy.rollingUpdate.maxSurge" (dig "maxSurge" 1 $rolling) }}
{{- if regexMatch "^(-|0)" (toString $surge) }}
{{- fail (printf "%s.%s is %v, but must be at least 1 or 1%%: %s" $key $path $surge $reason) }}
{{- end }}
{{- end }}
{{- $unavailable := toString (dig "maxUnavailable" 0 $rolling) }}
{{- if not (has $unavailable (list "0" "0%")) }}
{{- fail (printf "%s.updateStrategy.rollingUpdate.maxUnavailable is %s, but must be 0: %s" $key $unavailable $reason) }}
{{- end }}
{{- end }}

{{- $switches := list "MESHGATE_CAPTURE" "MESHGATE_MESH_FAIL_CLOSED" "MESHGATE_MESH_HOST_NETWORK" "MESHGATE_AMBIENT" "MESHGATE_NO_CRASH_PROTECTION" }}
{{- range .Values.gateway.env }}
{{- if or (eq .name "MESHGATE_STARTUP_FILE") (and (eq .name "MESHGATE_HANDOVER") (ne (toString .value) "true")) }}
{{- fail (printf "gateway.env must not change %s, which a new gateway needs to take over from the old one" .name) }}
{{- end }}
{{- if eq .name "MESHGATE_TRIAL_SECONDS" }}
{{- fail "gateway.env must not set MESHGATE_TRIAL_SECONDS; use gateway.trialSeconds" }}
{{- end }}
{{- $value := toString (.value | default "") }}
{{- if and (eq .name "MESHGATE_RESUME_SECONDS") (not .valueFrom) (or (not (regexMatch "^[0-9]{1,4}$" $value)) (gt (atoi $value) 3600)) }}
{{- fail (printf "gateway.env sets %s to %q, but it must be a whole number from 0 to 3600" .name $value) }}
{{- end }}
{{- if and (has .name $switches) (not .valueFrom) (not (has $value (list "true" "false"))) }}
{{- fail (printf "gateway.env sets %s to %q, but it must be \"true\" or \"false\"" .name $value) }}
{{- end }}
{{- end }}

{{- $reason = "one reconciler has to stay until a new one is ready to lead" }}
{{- $type := dig "updateStrategy" "type" "RollingUpdate" .Values.reconciler }}
{{- if ne $type "RollingUpdate" }}
{{- fail (printf "reconciler.updateStrategy.type is %s, but must be RollingUpdate: %s" $type $reason) }}
{{- end }}
{{- $rolling := include "meshgate.reconcilerRollout" . | fromYaml }}
{{- $replicas := int .Values.reconciler.replicas }}
{{- $unavailable := toString $rolling.maxUnavailable }}
{{- $pods := ternary (div (mul $replicas (trimSuffix "%" $unavailable)) 100) (int64 $unavailable) (hasSuffix "%" $unavailable) }}
{{- if or (lt $pods 0) (ge $pods $replicas) }}
{{- fail (printf "reconciler.updateStrategy.rollingUpdate.maxUnavailable is %s, but must be from 0 to fewer than the %d replicas: %s" $unavailable $replicas $reason) }}
{{- end }}
{{- $surge := toString $rolling.maxSurge }}
{{- if or (hasPrefix "-" $surge) (and (hasPrefix "0" $surge) (eq $pods 0)) }}
{{- fail (printf "reconciler.updateStrategy.rollingUpdate.maxSurge is %s, but must be at least 1 or 1%%: %s" $surge $reason) }}
{{- end }}
