{{- /* Refuses ports that a peer could not bind. */}}
{{- $range := .Values.addresses.targetPorts | default "20000-29999" }}
{{- $first := splitList "-" $range | first | atoi }}
{{- $last := splitList "-" $range | last | atoi }}
{{- if or (lt $first 1) (gt $first $last) (gt $last 65535) }}
{{- fail (printf "addresses.targetPorts is %s, but must be an ascending range within 1-65535" $range) }}
{{- end }}
{{- $defaults := include "meshgate.defaultPorts" . | fromYaml }}
{{- $names := dict }}
{{- range $name, $value := include "meshgate.ports" . | fromYaml }}
{{- $port := int $value }}
{{- with get $names (toString $port) }}
{{- fail (printf "ports.%s and ports.%s are both %d" . $name $port) }}
{{- end }}
{{- $_ := set $names (toString $port) $name }}
{{- /* The chart of 0.2.0 accepted a range around the default ports. */}}
{{- if and (eq $.Values.addresses.mode "service") (ne $port (int (get $defaults $name))) (ge $port $first) (le $port $last) }}
{{- fail (printf "ports.%s is %d, but addresses.targetPorts reserves %s for Gateways" $name $port $range) }}
{{- end }}
{{- end }}
