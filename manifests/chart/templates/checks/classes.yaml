{{- /* Refuses classes that conflict with each other. */}}
{{- $owners := dict }}
{{- range $class := include "meshgate.classes" . | fromJsonArray }}
{{- /* What only one class can have, by its key below the class. */}}
{{- $unique := dict "name" $class.values.name }}
{{- if $class.values.default }}
{{- $_ := set $unique "default" "true" }}
{{- end }}
{{- range $field := list "name" "loadBalancerIP" }}
{{- if eq $class.kind "IngressClass" }}
{{- with dig "service" $field "" $class.spec }}
{{- $_ := set $unique (print "parameters.service." $field) . }}
{{- end }}
{{- else if dig "parameters" "service" $field "" $class.values }}
{{- fail (printf "%s.parameters.service.%s cannot be shared by all Gateways: set it in one Gateway's own GatewayParameters" $class.key $field) }}
{{- end }}
{{- end }}
{{- range $key, $value := $unique }}
{{- $id := join " " (list $class.kind $key $value) }}
{{- with get $owners $id }}
{{- fail (printf "%s.%s is %s, but so is that of %s" $class.key $key $value .) }}
{{- end }}
{{- $_ := set $owners $id $class.key }}
{{- end }}
{{- end }}
