{{- /* `helm template` prints no notes, and neither does Helm for a dependency. So the warnings are also comments here. */}}
{{- range include "meshgate.warnings" . | fromJsonArray }}
# Warning: {{ replace "\n" " " . }}
{{- end }}
