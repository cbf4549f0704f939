{{- /*
Deletes the Services of Gateways and IngressClasses after an uninstall, so that no load balancer stays behind. It runs
after the reconcilers are deleted, which would create them again. While their Deployment exists it does nothing, so a
tool may apply these hooks as plain objects.
*/}}
{{- define "meshgate.removeServicesMetadata" -}}
name: meshgate-remove-services
{{ include (ternary "meshgate.metadata" "meshgate.labels" .namespaced) .root }}
annotations:
  helm.sh/hook: post-delete
  helm.sh/hook-weight: {{ .weight | quote }}
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
{{- if not .Values.keepLoadBalancers }}
{{- $namespace := include "meshgate.namespace" . }}
{{- $namespaced := include "meshgate.removeServicesMetadata" (dict "root" . "namespaced" true "weight" 0) }}
{{- $clusterWide := include "meshgate.removeServicesMetadata" (dict "root" . "namespaced" false "weight" 0) }}
{{- $kept := include "meshgate.keptServices" . | fromJsonArray }}
{{- if $kept }}
{{- /* This list exists until the install has succeeded: the second hook only deletes it. */}}
{{- range $hook, $deletion := dict "pre-install" "before-hook-creation" "post-install" "before-hook-creation,hook-succeeded" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: meshgate-kept-services
  {{- include "meshgate.metadata" $ | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $hook }}
    helm.sh/hook-delete-policy: {{ $deletion }}
data:
  services: {{ join "," $kept | quote }}
---
{{- end }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- $namespaced | nindent 2 }}
{{- if include "meshgate.createsRoles" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {{- $clusterWide | nindent 2 }}
rules:
- apiGroups: [""]
  resources: [services]
  verbs: [delete, list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- $namespaced | nindent 2 }}
rules:
- apiGroups: [apps]
  resources: [deployments]
  resourceNames: [meshgate-reconciler]
  verbs: [get]
{{- range $kind, $metadata := dict "ClusterRole" $clusterWide "Role" $namespaced }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata: {{- $metadata | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ $kind }}
  name: meshgate-remove-services
subjects:
- kind: ServiceAccount
  name: meshgate-remove-services
  namespace: {{ $namespace | quote }}
{{- end }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "meshgate.removeServicesMetadata" (dict "root" . "namespaced" true "weight" 1) | nindent 2 }}
spec:
  backoffLimit: 3
  # Less than Helm's default timeout.
  activeDeadlineSeconds: 240
  # A Job cannot be changed, so one that was applied as a plain object must be gone before the next upgrade.
  ttlSecondsAfterFinished: 300
  template:
    metadata:
      {{- /* meshctl and Prometheus take a pod with the label part-of for a peer. No gateway is left to enroll this one. */}}
      {{- $own := dict "app.kubernetes.io/name" "meshgate-remove-services" "meshgate.dev/mesh" "off" }}
      {{- $labels := include "meshgate.labelMap" (dict "root" . "own" $own "extra" .Values.reconciler.podLabels) | fromYaml }}
      labels: {{- omit $labels "app.kubernetes.io/part-of" | toYaml | nindent 8 }}
    spec:
      serviceAccountName: meshgate-remove-services
      restartPolicy: Never
      {{- /* It runs where reconcilers may, but without their priority class, which is deleted by now. */}}
      {{- $placement := pick .Values.reconciler "nodeSelector" "nodeRequirements" "tolerations" }}
      {{- $_ := set $placement "affinity" (pick (.Values.reconciler.affinity | default dict) "nodeAffinity") }}
      {{- include "meshgate.placement" (dict "root" . "values" $placement) | nindent 6 }}
      containers:
      - name: remove-services
        {{- include "meshgate.image" . | nindent 8 }}
        args:
        - remove-services
        - --deployment
        - {{ $namespace }}/meshgate-reconciler
        {{- if $kept }}
        env:
        - name: MESHGATE_KEEP_SERVICES
          valueFrom:
            configMapKeyRef: {name: meshgate-kept-services, key: services, optional: true}
        {{- end }}
        securityContext:
          runAsNonRoot: true
          {{- /* OpenShift assigns a user from the namespace's range. */}}
          {{- if not .Values.openshift.enabled }}
          runAsUser: 65532
          runAsGroup: 65532
          {{- end }}
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
          seccompProfile:
            type: RuntimeDefault
        resources: {{- .Values.reconciler.resources | default dict | toYaml | nindent 10 }}
{{- end }}
