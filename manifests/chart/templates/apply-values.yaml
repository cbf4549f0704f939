{{- /*
Makes the changes to the classes and their parameters that Helm leaves out. Without server-side apply, Helm patches a
custom resource with the difference between two revisions. That loses changes when it adopts the object, as after the
first install, and when an upgrade has failed. Recreating the object instead would close its class for a moment.

An upgrade runs the Job only if a live spec differs. A rollback renders nothing, so it cannot compare first.
*/}}
{{- if and (lookup "v1" "Namespace" "" "kube-system") (not (include "meshgate.createsParametersCrd" .)) }}
{{- $objects := list }}
{{- $classNames := list }}
{{- $parametersNames := list }}
{{- range include "meshgate.classes" . | fromJsonArray }}
{{- if .spec }}
{{- $metadata := dict "namespace" (include "meshgate.namespace" $) "name" .parametersName }}
{{- $objects = append $objects (dict "apiVersion" "meshgate.dev/v1alpha1" "kind" "GatewayParameters" "metadata" $metadata "spec" .spec) }}
{{- $parametersNames = append $parametersNames .parametersName }}
{{- end }}
{{- if eq .kind "GatewayClass" }}
{{- $spec := include "meshgate.gatewayClassSpec" (dict "root" $ "class" .) | fromYaml }}
{{- $objects = append $objects (dict "apiVersion" "gateway.networking.k8s.io/v1" "kind" .kind "metadata" (pick .values "name") "spec" $spec) }}
{{- $classNames = append $classNames .values.name }}
{{- end }}
{{- end }}

{{- $args := list "apply-values" }}
{{- $differs := false }}
{{- /* Helm 4 keeps the method of the release, which shows in the managed fields. Only an adoption cannot rely on that. */}}
{{- $mayLoseChanges := hasPrefix "v3." .Capabilities.HelmVersion.Version }}
{{- range $object := $objects }}
{{- /* The kubelet would expand $(NAME) and $$. */}}
{{- $args = append $args (toJson $object | replace "$" "\\u0024") }}
{{- if $.Capabilities.APIVersions.Has (print .apiVersion "/" .kind) }}
{{- with lookup .apiVersion .kind (.metadata.namespace | default "") .metadata.name }}
{{- $differs = or $differs (ne (toJson .spec) (toJson $object.spec)) }}
{{- $operations := list }}
{{- range .metadata.managedFields }}
{{- if hasPrefix "helm" (.manager | default "") }}
{{- $operations = append $operations .operation }}
{{- end }}
{{- end }}
{{- $mayLoseChanges = or $mayLoseChanges (ne (join "," $operations) "Apply") (dig "annotations" "helm.sh/hook" "" .metadata) }}
{{- end }}
{{- end }}
{{- end }}

{{- if and $mayLoseChanges (or $differs $parametersNames) }}
{{- $events := ternary "post-install,post-upgrade,post-rollback" "post-rollback" $differs }}
{{- $job := dict "root" . "events" $events "args" $args }}
{{- $verbs := list "get" "patch" }}
{{- with $classNames }}
{{- $_ := set $job "ClusterRole" (dict "apiGroups" (list "gateway.networking.k8s.io") "resources" (list "gatewayclasses") "resourceNames" . "verbs" $verbs) }}
{{- end }}
{{- with $parametersNames }}
{{- $_ := set $job "Role" (dict "apiGroups" (list "meshgate.dev") "resources" (list "gatewayparameters") "resourceNames" . "verbs" $verbs) }}
{{- end }}
{{- /* The reconcilers may read the objects. So without a role of its own, the Job fails only if a change was lost. */}}
{{- if not (include "meshgate.createsRoles" .) }}
{{- $_ := set $job "account" "meshgate-reconciler" }}
{{- end }}
{{ include "meshgate.hookJob" $job }}
{{- end }}
{{- end }}
