{{- /* Refuses settings with which a pod could not be created or could not start. */}}
{{- $sections := dict "gateway" .Values.gateway "reconciler" .Values.reconciler }}
{{- $templates := dict "gateway" "gateway.yaml" "reconciler" "reconciler.yaml" "ambient.helper" "helper.yaml" }}
{{- if .Values.ambient.enabled }}
{{- $_ := set $sections "ambient.helper" .Values.ambient.helper }}
{{- end }}
{{- range $key, $section := $sections }}
{{- $workload := include (printf "%s/%s" $.Template.BasePath (get $templates $key)) $ | splitList "\n---\n" | first | fromYaml }}
{{- $pod := $workload.spec.template.spec }}
{{- $container := first $pod.containers }}

{{- if and (eq (toString $pod.dnsPolicy) "None") (not ($pod.dnsConfig).nameservers) }}
{{- fail (printf "%s.dnsPolicy is None, which needs %s.dnsConfig.nameservers" $key $key) }}
{{- end }}

{{- $names := list }}
{{- range concat $pod.containers ($pod.initContainers | default list) }}
{{- if has .name $names }}
{{- fail (printf "%s.extraContainers or extraInitContainers has the name %s, which the pod already uses" $key .name) }}
{{- end }}
{{- $names = append $names .name }}
{{- if and $pod.hostNetwork .ports }}
{{- fail (printf "%s: remove the ports of the container %s. On the host network they become host ports, so a node's new pod could not start beside the old one" $key .name) }}
{{- end }}
{{- end }}

{{- $volumes := list }}
{{- range $pod.volumes }}
{{- if has .name $volumes }}
{{- fail (printf "%s.extraVolumes has the name %s, which the pod already uses" $key .name) }}
{{- end }}
{{- $volumes = append $volumes .name }}
{{- end }}
{{- $paths := list }}
{{- range $container.volumeMounts }}
{{- if not (has .name $volumes) }}
{{- fail (printf "%s.extraVolumeMounts names the volume %s, which %s.extraVolumes lacks" $key .name $key) }}
{{- end }}
{{- if has (clean .mountPath) $paths }}
{{- fail (printf "%s.extraVolumeMounts has the path %s, which the pod already uses" $key .mountPath) }}
{{- end }}
{{- $paths = append $paths (clean .mountPath) }}
{{- end }}

{{- range $resource, $limit := $container.resources.limits }}
{{- $amount := include "meshgate.quantity" $limit | float64 }}
{{- /* Catches a missing unit, and `m` in place of `Mi`. Zero stands for no limit. */}}
{{- if and (eq $resource "memory") (gt $amount 0.0) (lt $amount 16777216.0) }}
{{- fail (printf "%s.resources.limits.memory is %v, but must be at least 16Mi" $key $limit) }}
{{- end }}
{{- $request := dig "requests" $resource 0 $container.resources }}
{{- if lt $amount (include "meshgate.quantity" $request | float64) }}
{{- fail (printf "%s.resources.limits.%s is %v, but must be at least the request of %v" $key $resource $limit $request) }}
{{- end }}
{{- end }}
{{- end }}
