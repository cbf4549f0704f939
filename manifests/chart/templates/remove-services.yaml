{{- /*
Deletes the Services of Gateways and IngressClasses after an uninstall, so that no load balancer stays behind. It runs
after the reconcilers are deleted, which would create them again. While their Deployment exists it does nothing, so a
tool may apply these hooks as plain objects.
*/}}
{{- if not .Values.keepLoadBalancers }}
{{- $kept := include "meshgate.keptServices" . | fromJsonArray }}
{{- if $kept }}
{{- /* This list exists until the install has succeeded: the second hook only deletes it. */}}
{{- range $hook, $deletion := dict "pre-install" "before-hook-creation" "post-install" "before-hook-creation,hook-succeeded" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: meshgate-kept-services
  {{- $annotations := dict "helm.sh/hook" $hook "helm.sh/hook-delete-policy" $deletion }}
  {{- include "meshgate.ownMetadata" (dict "root" $ "annotations" $annotations) | nindent 2 }}
data:
  services: {{ join "," $kept | quote }}
---
{{- end }}
{{- end }}
{{- $args := list "remove-services" "--deployment" (print (include "meshgate.namespace" .) "/meshgate-reconciler") }}
{{- with include "meshgate.watchNamespaces" . | fromJsonArray }}
{{- $args = concat $args (list "--namespaces" (join "," .)) }}
{{- end }}
{{- $job := dict "root" . "events" "post-delete" "args" $args }}
{{- /* A Role in each watched namespace would fail the uninstall if one of them were deleted. */}}
{{- $_ := set $job "ClusterRole" (fromYaml "{apiGroups: [''], resources: [services], verbs: [delete, list]}") }}
{{- $_ = set $job "Role" (fromYaml "{apiGroups: [apps], resources: [deployments], resourceNames: [meshgate-reconciler], verbs: [get]}") }}
{{- if $kept }}
{{- $_ = set $job "env" "{name: MESHGATE_KEEP_SERVICES, valueFrom: {configMapKeyRef: {name: meshgate-kept-services, key: services, optional: true}}}" }}
{{- end }}
{{ include "meshgate.hookJob" $job }}
{{- end }}
