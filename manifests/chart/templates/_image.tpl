{{/*
The image, and the Secrets to pull it with.

All charts of a release share `global`, and they do not agree on its forms. So the schema accepts anything there, these
templates take what they can use, and _warnings.tpl names the rest.
*/}}

{{/* `global.imageRegistry`, if it is a registry. */}}
{{- define "meshgate.globalRegistry" -}}
{{- $registry := (.Values.global).imageRegistry }}
{{- if and (kindIs "string" $registry) (regexMatch "^[-\\w.:\\[\\]]+(/[-\\w.]+)*/?$" (toString $registry)) }}{{ $registry }}{{ end }}
{{- end }}

{{/* The image's repository, with its host replaced by the registry if one is set. */}}
{{- define "meshgate.repository" -}}
{{- $repository := .Values.image.repository }}
{{- with .Values.image.registry | default (include "meshgate.globalRegistry" .) }}
{{- $prefix := print (trimSuffix "/" .) "/" }}
{{- if not (hasPrefix $prefix $repository) }}
{{- /* Container runtimes tell a host from the first part of a path by these signs. */}}
{{- $repository = print $prefix (regexReplaceAll "^(localhost|[^/]*[.:A-Z][^/]*)/" $repository "") }}
{{- end }}
{{- end }}
{{- $repository }}
{{- end }}

{{/* The image fields of a container. */}}
{{- define "meshgate.image" -}}
{{- $repository := include "meshgate.repository" . }}
{{- with .Values.image -}}
{{- /* toJson, because a number from a values file would otherwise be printed with an exponent. */ -}}
{{- $tag := toJson .tag | trimAll "\"" -}}
image: {{ ternary (printf "%s:%s" $repository $tag) (printf "%s@%s" $repository .digest) (empty .digest) | quote }}
{{- with .pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
{{- end }}
{{- end }}

{{/* The names in one reference to a Secret, or in a list of them, as a JSON array. One of an unknown form gives "". */}}
{{- define "meshgate.secretNames" -}}
{{- $references := . | default list }}
{{- $names := list }}
{{- range $name := ternary $references (list $references) (kindIs "slice" $references) }}
{{- if kindIs "map" $name }}
{{- $name = $name.name }}
{{- end }}
{{- $names = append $names (ternary $name "" (kindIs "string" $name)) }}
{{- end }}
{{- toJson $names }}
{{- end }}

{{/* The names of the Secrets to pull the image with, as a JSON array. */}}
{{- define "meshgate.pullSecrets" -}}
{{- $own := include "meshgate.secretNames" .Values.image.pullSecrets | fromJsonArray }}
{{- $shared := include "meshgate.secretNames" (.Values.global).imagePullSecrets | fromJsonArray }}
{{- concat $own $shared | compact | uniq | toJson }}
{{- end }}
