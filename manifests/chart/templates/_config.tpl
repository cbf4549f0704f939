{{/* The configuration files. The schema rejects the keys that the chart sets. */}}

{{- define "meshgate.defaultPorts" -}}
{tunnel: 15443, sync: 15444, join: 15445, admin: 15000, metrics: 15020}
{{- end }}

{{/* The peers' ports by name. */}}
{{- define "meshgate.ports" -}}
{{ mergeOverwrite (include "meshgate.defaultPorts" . | fromYaml) (.Values.ports | default dict) | toYaml }}
{{- end }}

{{/* The keys that must be the same on all peers. Defaults are left out, so that they do not change the files' hashes. */}}
{{- define "meshgate.sharedConfig" -}}
{{- $shared := dict "run" "/run/meshgate" "state" "/var/lib/meshgate" }}
{{- $_ := set $shared "kubernetes" (dict "namespace" (include "meshgate.namespace" .)) }}
{{- $ports := include "meshgate.ports" . | fromYaml }}
{{- if not (deepEqual $ports (include "meshgate.defaultPorts" . | fromYaml)) }}
{{- $_ = set $shared "ports" $ports }}
{{- end }}
{{- /* In 0.2.0, `config.http3` was the only switch. */}}
{{- if or (.Values.http3).enabled (.Values.gateway.config).http3 (.Values.reconciler.config).http3 }}
{{- $_ = set $shared "http3" true }}
{{- end }}
{{- toYaml $shared }}
{{- end }}

{{- define "meshgate.gatewayConfig" -}}
{{- $own := include "meshgate.sharedConfig" . | fromYaml }}
{{- $_ := set $own "roles" (list "gateway") }}
{{- $_ = set $own "drainLeadSeconds" (int .Values.gateway.drainLeadSeconds) }}
{{- $_ = set $own "drainSeconds" (int .Values.gateway.drainSeconds) }}
{{- if and .Values.ambient.enabled .Values.ambient.excludeOutbound }}
{{- $_ = set $own "ambient" (dict "excludeOutbound" (toStrings .Values.ambient.excludeOutbound)) }}
{{- end }}
{{- mergeOverwrite $own (deepCopy (.Values.gateway.config | default dict)) | toYaml }}
{{- end }}

{{- define "meshgate.reconcilerLeadSeconds" -}}
{{ int (dig "drainLeadSeconds" 6 .Values.reconciler) }}
{{- end }}

{{- define "meshgate.reconcilerConfig" -}}
{{- $own := include "meshgate.sharedConfig" . | fromYaml }}
{{- $_ := set $own "roles" (list "reconciler") }}
{{- $_ = set $own "drainLeadSeconds" (int (include "meshgate.reconcilerLeadSeconds" .)) }}
{{- $_ = set $own "drainSeconds" 4 }}
{{- if not (deepEqual .Values.addresses (dict "mode" "service")) }}
{{- $_ = set $own.kubernetes "gatewayAddresses" .Values.addresses }}
{{- end }}
{{- with include "meshgate.watchNamespaces" . | fromJsonArray }}
{{- $_ = set $own.kubernetes "watchNamespaces" . }}
{{- end }}
{{- with .Values.ambient.startupTaintKey }}
{{- $_ = set $own.kubernetes "startupTaintKey" . }}
{{- end }}
{{- with .Values.issuerSecret }}
{{- $_ = set $own.kubernetes "issuerSecret" . }}
{{- end }}
{{- mergeOverwrite $own (deepCopy (.Values.reconciler.config | default dict)) | toYaml }}
{{- end }}

{{/*
The names of the ConfigMaps contain a hash. A change then rolls the pods that use it, and a running pod never sees the
configuration of its successor.
*/}}
{{- define "meshgate.gatewayConfigName" -}}
meshgate-config-{{ include "meshgate.gatewayConfig" . | sha256sum | trunc 10 }}
{{- end }}

{{- define "meshgate.reconcilerConfigName" -}}
meshgate-reconciler-config-{{ include "meshgate.reconcilerConfig" . | sha256sum | trunc 10 }}
{{- end }}
