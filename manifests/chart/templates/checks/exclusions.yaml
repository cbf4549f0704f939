{{- /* Refuses the entries of ambient.excludeOutbound that have the right form, but with which a gateway could not start. */}}

{{- /* Not empty if a CIDR range has a bit set after its prefix. */}}
{{- define "meshgate.hasHostBits" -}}
{{- $address := splitList "/" . | first }}
{{- $prefix := splitList "/" . | last | atoi }}
{{- $width := 8 }}
{{- $groups := splitList "." $address }}
{{- if contains ":" $address }}
{{- $width = 16 }}
{{- $omitted := sub 8 (splitList ":" $address | compact | len) | int }}
{{- $groups = list }}
{{- range replace "::" (print ":" (repeat $omitted "0:")) $address | splitList ":" | compact }}
{{- $groups = append $groups (print "0x" .) }}
{{- end }}
{{- end }}
{{- $bits := "" }}
{{- range $groups }}
{{- $bits = printf "%s%0*b" $bits $width (int .) }}
{{- end }}
{{- if contains "1" (substr $prefix (len $bits) $bits) }}true{{ end }}
{{- end }}

{{- if .Values.ambient.enabled }}
{{- range $entry := toStrings (.Values.ambient.excludeOutbound | default list) }}
{{- with regexFind "[0-9a-fA-F:.]+/[0-9]+" $entry }}
{{- if include "meshgate.hasHostBits" . }}
{{- fail (printf "ambient.excludeOutbound has %s, whose address is not the first of its range" $entry) }}
{{- end }}
{{- end }}
{{- /* The ports are the whole entry, or follow its only colon or its bracket. */}}
{{- $ports := regexReplaceAll "^([0-9./]+|.*]):" $entry "" | splitList "/" | first }}
{{- if regexMatch "^[-0-9]+$" $ports }}
{{- $first := splitList "-" $ports | first | atoi }}
{{- $last := splitList "-" $ports | last | atoi }}
{{- if or (gt $first $last) (gt $last 65535) }}
{{- fail (printf "ambient.excludeOutbound has %s, whose ports must ascend and be at most 65535" $entry) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
