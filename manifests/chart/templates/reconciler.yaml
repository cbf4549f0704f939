{{- /* manifests/base/reconciler.yaml gives the reasons for these fields. */}}
{{- $ports := include "meshgate.ports" . | fromYaml }}
{{- $annotations := dict }}
{{- with include "meshgate.watchNamespaces" . | fromJsonArray }}
{{- /* `meshctl doctor` checks the permissions in these namespaces. */}}
{{- $_ := set $annotations "meshgate.dev/watch-namespaces" (join "," .) }}
{{- end }}
{{- $peers := dict "matchLabels" (dict "app.kubernetes.io/name" "meshgate-reconciler") }}
{{- $apart := dict "weight" 100 "podAffinityTerm" (dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $peers) }}
{{- $affinity := dict "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" (list $apart)) -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: meshgate-reconciler
  {{- include "meshgate.componentMetadata" (dict "root" . "name" "meshgate-reconciler" "values" .Values.reconciler "annotations" $annotations) | nindent 2 }}
spec:
  replicas: {{ int .Values.reconciler.replicas }}
  selector:
    matchLabels:
      app.kubernetes.io/name: meshgate-reconciler
  strategy:
    rollingUpdate: {{- include "meshgate.reconcilerRollout" . | nindent 6 }}
  {{- with .Values.reconciler.minReadySeconds }}
  minReadySeconds: {{ int . }}
  {{- end }}
  {{- with include "meshgate.historyLimit" (dict "root" . "values" .Values.reconciler) }}
  revisionHistoryLimit: {{ . }}
  {{- end }}
  template:
    metadata:
      {{- $labels := ternary (dict "meshgate.dev/mesh" "off") dict .Values.ambient.enabled }}
      {{- $_ := set $labels "meshgate.dev/access-rules" "supported" }}
      {{- include "meshgate.podMetadata" (dict "root" . "name" "meshgate-reconciler" "values" .Values.reconciler "labels" $labels) | nindent 6 }}
    spec:
      serviceAccountName: meshgate-reconciler
      terminationGracePeriodSeconds: {{ add (include "meshgate.reconcilerLeadSeconds" .) 14 }}
      {{- with .Values.reconciler.dnsPolicy }}
      dnsPolicy: {{ . }}
      {{- end }}
      {{- with .Values.reconciler.dnsConfig }}
      dnsConfig: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.reconciler.hostAliases }}
      hostAliases: {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- include "meshgate.placement" (dict "root" . "workload" "reconciler" "values" .Values.reconciler "affinity" $affinity) | nindent 6 }}
      {{- with .Values.reconciler.topologySpreadConstraints }}
      topologySpreadConstraints:
      {{- range . }}
      - {{ toJson (ternary . (set (deepCopy .) "labelSelector" $peers) (hasKey . "labelSelector")) }}
      {{- end }}
      {{- end }}
      {{- with .Values.reconciler.extraInitContainers }}
      initContainers: {{- toYaml . | nindent 6 }}
      {{- end }}
      containers:
      - name: meshgate
        {{- include "meshgate.image" . | nindent 8 }}
        args: [run, --config=/etc/meshgate/config/reconciler.yaml, --min-version=0.3.0]
        {{- with .Values.reconciler.envFrom }}
        envFrom: {{- toYaml . | nindent 8 }}
        {{- end }}
        env:
        {{- if (.Values.scaleToZero).enabled }}
        - {name: MESHGATE_SCALE_TO_ZERO, value: "true"}
        {{- end }}
        {{- if .Values.ambient.enabled }}
        - {name: MESHGATE_ENROLLMENT, value: "true"}
        {{- if .Values.ambient.acceptBypassedPolicies }}
        - {name: MESHGATE_ACCEPT_BYPASSED_POLICIES, value: "true"}
        {{- end }}
        {{- with .Values.ambient.acceptedPolicies }}
        - {name: MESHGATE_ACCEPTED_POLICIES, value: {{ join "," . | quote }}}
        {{- end }}
        {{- end }}
        - name: MESHGATE_NODE
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: MESHGATE_ADDRESS
          valueFrom: {fieldRef: {fieldPath: status.podIP}}
        {{- with .Values.reconciler.env }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        ports:
        - {name: tunnel, containerPort: {{ $ports.tunnel }}, protocol: UDP}
        - {name: tunnel-tcp, containerPort: {{ $ports.tunnel }}, protocol: TCP}
        - {name: sync, containerPort: {{ $ports.sync }}}
        - {name: join, containerPort: {{ $ports.join }}}
        - {name: admin, containerPort: {{ $ports.admin }}}
        - {name: metrics, containerPort: {{ $ports.metrics }}}
        readinessProbe:
          httpGet: {path: /readyz, port: metrics}
          periodSeconds: 2
          failureThreshold: 2
        securityContext:
          runAsNonRoot: true
          runAsUser: 65532
          runAsGroup: 65532
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
          seccompProfile:
            type: RuntimeDefault
        resources: {{- .Values.reconciler.resources | default dict | toYaml | nindent 10 }}
        volumeMounts:
        - {name: config, mountPath: /etc/meshgate/config, readOnly: true}
        - {name: run, mountPath: /run/meshgate}
        - {name: state, mountPath: /var/lib/meshgate}
        {{- with .Values.reconciler.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.reconciler.extraContainers }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      volumes:
      - name: config
        projected:
          sources:
          - configMap:
              name: {{ include "meshgate.reconcilerConfigName" . }}
          - configMap:
              name: {{ include "meshgate.gatewayConfigName" . }}
      - name: run
        emptyDir: {medium: Memory, sizeLimit: 64Mi}
      - name: state
        emptyDir: {}
      {{- with .Values.reconciler.extraVolumes }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
{{- $budget := .Values.reconciler.podDisruptionBudget | default dict }}
{{- if dig "enabled" true $budget }}
{{- $bounds := dict }}
{{- range $key, $value := pick $budget "minAvailable" "maxUnavailable" }}
{{- if not (kindIs "invalid" $value) }}
{{- $_ := set $bounds $key $value }}
{{- end }}
{{- end }}
{{- if gt (len $bounds) 1 }}
{{- fail "reconciler.podDisruptionBudget has both minAvailable and maxUnavailable, but Kubernetes accepts only one" }}
{{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: meshgate-reconciler
  {{- include "meshgate.metadata" . | nindent 2 }}
spec:
  {{- $bounds | default (dict "maxUnavailable" 1) | toYaml | nindent 2 }}
  selector:
    matchLabels:
      app.kubernetes.io/name: meshgate-reconciler
{{- end }}
