{{/* Parts that several pods share. */}}

{{/* The metadata of a pod. Takes the root context, its name, its section of the values, and optionally more labels. */}}
{{- define "meshgate.podMetadata" -}}
{{- $labels := merge (dict "app.kubernetes.io/name" .name) (.labels | default dict) }}
{{- $annotations := dict }}
{{- /* meshctl forwards to this port. A gateway cannot declare it, because it would become a host port. */}}
{{- $admin := int (include "meshgate.ports" .root | fromYaml).admin }}
{{- if and (ne .name "meshgate-helper") (ne $admin (int (include "meshgate.defaultPorts" .root | fromYaml).admin)) }}
{{- $_ := set $annotations "meshgate.dev/admin-port" (toString $admin) }}
{{- end }}
{{- $values := dict "labels" .values.podLabels "annotations" .values.podAnnotations -}}
{{ include "meshgate.labelsAndAnnotations" (dict "root" .root "labels" $labels "annotations" $annotations "values" $values) }}
{{- end }}

{{/* A workload's `revisionHistoryLimit`, or nothing. Takes the root context and its section of the values. Zero is a limit. */}}
{{- define "meshgate.historyLimit" -}}
{{- $limit := ternary .root.Values.revisionHistoryLimit .values.revisionHistoryLimit (kindIs "invalid" .values.revisionHistoryLimit) }}
{{- if not (kindIs "invalid" $limit) }}{{ int $limit }}{{ end }}
{{- end }}

{{/* The priority class of each workload. An empty name stands for none. */}}
{{- define "meshgate.priorityClasses" -}}
gateway: {{ dig "priorityClassName" "system-node-critical" .Values.gateway | quote }}
reconciler: {{ dig "priorityClassName" "meshgate" .Values.reconciler | quote }}
{{- if .Values.ambient.enabled }}
helper: {{ dig "priorityClassName" "system-node-critical" .Values.ambient.helper | quote }}
{{- end }}
{{- end }}

{{/*
The fields of a pod that decide where it can run. Takes the root context and a section of the values. Optionally takes
the key of its priority class (`workload`), node requirements that always apply (`always`), and a default `affinity`.
*/}}
{{- define "meshgate.placement" -}}
{{- $image := .root.Values.image }}
{{- $architecture := dict "key" "kubernetes.io/arch" "operator" "In" "values" $image.architectures }}
{{- $requirements := concat (list $architecture) (.always | default list) (.values.nodeRequirements | default list) }}
{{- $affinity := .affinity | default dict }}
{{- range $kind, $rules := .values.affinity }}
{{- $_ := set $affinity $kind (deepCopy $rules) }}
{{- end }}
{{- /* A node has to match only one term, so each term gets the requirements. */}}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $nodeAffinity := $affinity.nodeAffinity | default dict }}
{{- $terms := dig $required "nodeSelectorTerms" list $nodeAffinity | default (list dict) }}
{{- range $term := $terms }}
{{- $_ := set $term "matchExpressions" (concat $requirements ($term.matchExpressions | default list)) }}
{{- end }}
{{- $_ := set $nodeAffinity $required (dict "nodeSelectorTerms" $terms) }}
{{- $_ = set $affinity "nodeAffinity" $nodeAffinity -}}
affinity: {{- toYaml $affinity | nindent 2 }}
{{- with get (include "meshgate.priorityClasses" .root | fromYaml) (.workload | default "") }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with include "meshgate.pullSecrets" .root | fromJsonArray }}
imagePullSecrets:
{{- range . }}
- name: {{ quote . }}
{{- end }}
{{- end }}
{{- with .values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- $tolerations := .values.tolerations | default list }}
{{- if .root.Values.ambient.startupTaint }}
{{- range list "meshgate.dev/not-ready" .root.Values.ambient.startupTaintKey | compact | uniq }}
{{- $tolerations = append $tolerations (dict "key" . "operator" "Exists" "effect" "NoSchedule") }}
{{- end }}
{{- end }}
{{- with $tolerations }}
tolerations: {{- toYaml . | nindent 0 }}
{{- end }}
{{- end }}

{{/* The placement of gateways, and of the helpers that run beside them. Takes the root context and the `workload`. */}}
{{- define "meshgate.gatewayPlacement" -}}
{{- $fargate := dict "key" "eks.amazonaws.com/compute-type" "operator" "NotIn" "values" (list "fargate") }}
{{- $virtual := dict "key" "type" "operator" "NotIn" "values" (list "virtual-kubelet") }}
{{- $always := list $fargate $virtual -}}
{{ include "meshgate.placement" (dict "root" .root "workload" .workload "values" .root.Values.gateway "always" $always) }}
{{- end }}

{{/* The `rollingUpdate` of a DaemonSet. Takes its section of the values. */}}
{{- define "meshgate.surge" -}}
maxSurge: {{ dig "updateStrategy" "rollingUpdate" "maxSurge" (dig "maxSurge" 1 .) . | toJson }}
maxUnavailable: 0
{{- end }}

{{/* The `rollingUpdate` of the reconcilers. */}}
{{- define "meshgate.reconcilerRollout" -}}
{{- $own := dig "updateStrategy" "rollingUpdate" dict .Values.reconciler }}
{{- /* A single pod stays until its successor is ready, because an older one could not be created again. */ -}}
maxUnavailable: {{ dig "maxUnavailable" (ternary 1 0 (gt (int .Values.reconciler.replicas) 1)) $own | toJson }}
maxSurge: {{ dig "maxSurge" 1 $own | toJson }}
{{- end }}
