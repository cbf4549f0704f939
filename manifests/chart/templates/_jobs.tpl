{{/* The Jobs that run as hooks. */}}

{{/* The metadata of one of a Job's objects. Takes the arguments of meshgate.hookJob (`job`), and the object's `kind`. */}}
{{- define "meshgate.hookMetadata" -}}
name: meshgate-{{ first .job.args }}
{{- $hook := dict "helm.sh/hook" .job.events "helm.sh/hook-weight" (ternary "1" "0" (eq .kind "Job")) }}
{{- $_ := set $hook "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $templates := dict "ClusterRole" "meshgate.labelsAndAnnotations" "ServiceAccount" "meshgate.accountMetadata" }}
{{ include (get $templates .kind | default "meshgate.ownMetadata") (dict "root" .job.root "annotations" $hook) }}
{{- end }}

{{/*
A Job that runs a subcommand of meshgate, with an account and roles that exist until it has succeeded. Takes the root
context, the hook's `events` and the program's `args`. Optionally takes the rule of a `Role`, the rule of a `ClusterRole`,
an existing `account` to use instead, and one variable (`env`) as a line of YAML.
*/}}
{{- define "meshgate.hookJob" -}}
{{- $name := print "meshgate-" (first .args) }}
{{- if not .account }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "meshgate.hookMetadata" (dict "job" . "kind" "ServiceAccount") | nindent 2 }}
{{- end }}
{{- if include "meshgate.createsRoles" .root }}
{{- range $kind, $rule := pick . "ClusterRole" "Role" }}
{{- $metadata := include "meshgate.hookMetadata" (dict "job" $ "kind" $kind) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata: {{- $metadata | nindent 2 }}
rules: {{- list $rule | toYaml | nindent 0 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata: {{- $metadata | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ $kind }}
  name: {{ $name }}
subjects:
- kind: ServiceAccount
  name: {{ $name }}
  namespace: {{ include "meshgate.namespace" $.root | quote }}
{{- end }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "meshgate.hookMetadata" (dict "job" . "kind" "Job") | nindent 2 }}
spec:
  backoffLimit: 3
  # Less than Helm's default timeout.
  activeDeadlineSeconds: 240
  # A Job cannot be changed, so one that was applied as a plain object must be gone before the next upgrade.
  ttlSecondsAfterFinished: 300
  template:
    metadata:
      {{- /* meshctl and Prometheus take a pod with the label part-of for a peer. There may be no gateway to enroll this one. */}}
      {{- $own := dict "app.kubernetes.io/name" $name "meshgate.dev/mesh" "off" }}
      {{- $labels := include "meshgate.labelMap" (dict "root" .root "own" $own "extra" .root.Values.reconciler.podLabels) | fromYaml }}
      labels: {{- omit $labels "app.kubernetes.io/part-of" | toYaml | nindent 8 }}
      {{- with .root.Values.commonAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ .account | default $name }}
      restartPolicy: Never
      {{- /* It runs where reconcilers may, but without their priority class, which an uninstall has deleted. */}}
      {{- $placement := pick .root.Values.reconciler "nodeSelector" "nodeRequirements" "tolerations" }}
      {{- $_ := set $placement "affinity" (pick (.root.Values.reconciler.affinity | default dict) "nodeAffinity") }}
      {{- include "meshgate.placement" (dict "root" .root "values" $placement) | nindent 6 }}
      containers:
      - name: {{ first .args }}
        {{- include "meshgate.image" .root | nindent 8 }}
        args: {{ toJson .args }}
        {{- with .env }}
        env:
        - {{ . }}
        {{- end }}
        securityContext:
          runAsNonRoot: true
          {{- /* OpenShift assigns a user from the namespace's range. */}}
          {{- if not .root.Values.openshift.enabled }}
          runAsUser: 65532
          runAsGroup: 65532
          {{- end }}
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
          seccompProfile:
            type: RuntimeDefault
        resources: {{- .root.Values.reconciler.resources | default dict | toYaml | nindent 10 }}
{{- end }}
