{{/* The classes and their GatewayParameters. */}}

{{/* Not empty if the release has the GatewayClass of the value `gatewayClass`. */}}
{{- define "meshgate.hasGatewayClass" -}}
{{- $create := toString .Values.gatewayClass.create }}
{{- $served := .Capabilities.APIVersions.Has "gateway.networking.k8s.io/v1/GatewayClass" }}
{{- if or (eq $create "true") (and (eq $create "auto") $served) }}true{{ end }}
{{- end }}

{{/*
All classes, as a JSON array. Each has its `kind`, the `key` and the contents (`values`) of its section of the values,
and the name (`parametersName`) and merged `spec` of its GatewayParameters.
*/}}
{{- define "meshgate.classes" -}}
{{- $classes := list }}
{{- if include "meshgate.hasGatewayClass" . }}
{{- $classes = append $classes (dict "kind" "GatewayClass" "key" "gatewayClass" "values" .Values.gatewayClass "parametersName" "meshgate-gateways") }}
{{- end }}
{{- range $index, $class := .Values.extraGatewayClasses }}
{{- $key := printf "extraGatewayClasses[%d]" $index }}
{{- $classes = append $classes (dict "kind" "GatewayClass" "key" $key "values" $class "parametersName" (print "meshgate-gateways-" $class.name)) }}
{{- end }}
{{- if .Values.ingressClass.create }}
{{- $classes = append $classes (dict "kind" "IngressClass" "key" "ingressClass" "values" .Values.ingressClass "parametersName" "meshgate-ingresses") }}
{{- end }}
{{- range $index, $class := .Values.extraIngressClasses }}
{{- $key := printf "extraIngressClasses[%d]" $index }}
{{- $classes = append $classes (dict "kind" "IngressClass" "key" $key "values" $class "parametersName" (print "meshgate-ingresses-" $class.name)) }}
{{- end }}
{{- range $classes }}
{{- $_ := set . "spec" (mergeOverwrite (deepCopy ($.Values.parameters | default dict)) (deepCopy (.values.parameters | default dict))) }}
{{- end }}
{{- toJson $classes }}
{{- end }}

{{/* The spec of a GatewayClass. Takes the root context, and a `class` of meshgate.classes. */}}
{{- define "meshgate.gatewayClassSpec" -}}
controllerName: meshgate.dev/gateway-controller
{{- if .class.spec }}
parametersRef:
  group: meshgate.dev
  kind: GatewayParameters
  namespace: {{ include "meshgate.namespace" .root | quote }}
  name: {{ .class.parametersName }}
{{- end }}
{{- end }}

{{/* Not empty if Helm is about to create the CRD of GatewayParameters in a cluster. `helm template` sees no cluster. */}}
{{- define "meshgate.createsParametersCrd" -}}
{{- if and .Values.crds.install (lookup "v1" "Namespace" "" "kube-system") }}
{{- if not (lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" "gatewayparameters.meshgate.dev") }}true{{ end }}
{{- end }}
{{- end }}

{{/*
If the CRD of GatewayParameters names another release as its owner, the command that gives it to this one. The chart of
0.2.0 gave it to `meshgate` in `meshgate-system`, whatever the release was called.
*/}}
{{- define "meshgate.claimCrd" -}}
{{- $name := "gatewayparameters.meshgate.dev" }}
{{- $found := dig "metadata" "annotations" dict (lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" $name) }}
{{- $release := get $found "meta.helm.sh/release-name" }}
{{- if and $release (or (ne $release .Release.Name) (ne (get $found "meta.helm.sh/release-namespace") .Release.Namespace)) -}}
kubectl annotate --overwrite --field-manager=helm crd {{ $name }} meta.helm.sh/release-name={{ .Release.Name }} meta.helm.sh/release-namespace={{ .Release.Namespace }}
{{- end }}
{{- end }}

{{/*
The Services that an install finds left from an earlier one, as a JSON array of NAMESPACE/NAME. They are spared if the
install fails, because Helm may then uninstall the release. Whoever may not create roles may not see all.
*/}}
{{- define "meshgate.keptServices" -}}
{{- $kept := list }}
{{- if and .Release.IsInstall (not .Values.keepLoadBalancers) }}
{{- $where := ternary (include "meshgate.namespace" .) "" (empty (include "meshgate.createsRoles" .)) }}
{{- range (lookup "v1" "Service" $where "").items }}
{{- if dig "metadata" "annotations" "meshgate.dev/gateway" "" . }}
{{- $kept = append $kept (print .metadata.namespace "/" .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}
{{- toJson $kept }}
{{- end }}
