{{- /*
Refuses a malformed address by its key. `.ci/chart --update` generates files/address-forms.json along with the schema.
Helm renders this folder in reverse order of name, so the other checks see only well-formed addresses.
*/}}

{{- /* Checks that the strings at `path` below `value`, whose key is `key`, have the `form`. */}}
{{- define "meshgate.checkForm" -}}
{{- if kindIs "slice" .value }}
{{- range $index, $item := .value }}
{{- include "meshgate.checkForm" (dict "form" $.form "path" $.path "value" $item "key" (printf "%s[%d]" $.key $index)) }}
{{- end }}
{{- else if and .path (kindIs "map" .value) }}
{{- $name := first .path }}
{{- include "meshgate.checkForm" (dict "form" .form "path" (rest .path) "value" (index .value $name) "key" (print .key "." $name)) }}
{{- else if kindIs "string" .value }}
{{- $isValid := false }}
{{- range .form.anyOf }}
{{- if and (regexMatch .pattern $.value) (not (and .unless (regexMatch .unless $.value))) }}
{{- $isValid = true }}
{{- end }}
{{- end }}
{{- if not $isValid }}
{{- fail (printf "%s is %q, but must be %s" (trimPrefix "." .key) .value .form.expected) }}
{{- end }}
{{- end }}
{{- end }}

{{- range $form := .Files.Get "files/address-forms.json" | fromJsonArray }}
{{- range .keys }}
{{- include "meshgate.checkForm" (dict "form" $form "path" (splitList "." .) "value" $.Values.AsMap "key" "") }}
{{- end }}
{{- end }}
