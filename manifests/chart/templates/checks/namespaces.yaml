{{- /* Refuses a list of namespaces that does not fit the cluster. Whoever may not create roles may not see all of it. */}}
{{- $watched := include "meshgate.watchNamespaces" . | fromJsonArray }}
{{- if and $watched (include "meshgate.createsRoles" .) (lookup "v1" "Namespace" "" "kube-system") }}
{{- range without $watched (include "meshgate.namespace" .) }}
{{- if not (lookup "v1" "Namespace" "" .) }}
{{- fail (printf "watchNamespaces lists %s, which does not exist and so cannot get a Role: create the namespace, or remove it from the list" .) }}
{{- end }}
{{- end }}
{{- /* Its load balancer would keep leading to ports of the nodes, which another Gateway can get. */}}
{{- range (lookup "v1" "Service" "" "").items }}
{{- $gateway := dig "metadata" "annotations" "meshgate.dev/gateway" "" . }}
{{- if and $gateway (not (has .metadata.namespace $watched)) }}
{{- fail (printf "watchNamespaces does not list %s, where the Gateway %s has the Service %s: list the namespace, or delete both first" .metadata.namespace $gateway .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}
