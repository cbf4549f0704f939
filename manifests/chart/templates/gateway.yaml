{{- /* manifests/base/gateway.yaml and the components give the reasons for these fields. */}}
{{- $capabilities := list }}
{{- if or .Values.lowPorts.enabled (ne .Values.addresses.mode "service") }}
{{- $capabilities = append $capabilities "NET_BIND_SERVICE" }}
{{- end }}
{{- if .Values.mesh.enabled }}
{{- $capabilities = append $capabilities "NET_ADMIN" }}
{{- end }}
{{- $resources := include "meshgate.gatewayResources" . }}
{{- /* Kubernetes grants capabilities only to root. */}}
{{- $user := ternary 65532 0 (empty $capabilities) -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: meshgate-gateway
  {{- include "meshgate.componentMetadata" (dict "root" . "name" "meshgate-gateway" "values" .Values.gateway) | nindent 2 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: meshgate-gateway
  updateStrategy:
    rollingUpdate: {{- include "meshgate.surge" .Values.gateway | nindent 6 }}
  {{- with .Values.gateway.minReadySeconds }}
  minReadySeconds: {{ int . }}
  {{- end }}
  {{- with include "meshgate.historyLimit" (dict "root" . "values" .Values.gateway) }}
  revisionHistoryLimit: {{ . }}
  {{- end }}
  template:
    metadata:
      {{- include "meshgate.podMetadata" (dict "root" . "name" "meshgate-gateway" "values" .Values.gateway) | nindent 6 }}
    spec:
      serviceAccountName: meshgate-gateway
      automountServiceAccountToken: false
      hostNetwork: true
      dnsPolicy: {{ .Values.gateway.dnsPolicy | default "ClusterFirstWithHostNet" }}
      {{- with .Values.gateway.dnsConfig }}
      dnsConfig: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.gateway.hostAliases }}
      hostAliases: {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- include "meshgate.gatewayPlacement" (dict "root" . "workload" "gateway") | nindent 6 }}
      terminationGracePeriodSeconds: {{ add .Values.gateway.drainLeadSeconds .Values.gateway.drainSeconds 10 }}
      {{- if .Values.selinux.enabled }}
      securityContext:
        seLinuxOptions: {type: spc_t}
      {{- end }}
      initContainers:
      {{- if .Values.gateway.raiseSocketBuffers }}
      - name: socket-buffers
        {{- include "meshgate.image" . | nindent 8 }}
        args: [raise-socket-buffers]
        securityContext:
          runAsUser: 0
          privileged: true
          readOnlyRootFilesystem: true
        resources: {{- $resources | nindent 10 }}
      {{- end }}
      {{- if eq .Values.addresses.mode "pool" }}
      - name: route
        {{- include "meshgate.image" . | nindent 8 }}
        args: {{ prepend .Values.addresses.ranges "local-route" | toJson }}
        securityContext:
          runAsUser: 0
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
            add: [NET_ADMIN]
        resources: {{- $resources | nindent 10 }}
      {{- end }}
      - name: own
        {{- include "meshgate.image" . | nindent 8 }}
        args: [own, --user={{ $user }}, /run/meshgate, /var/lib/meshgate]
        securityContext:
          runAsUser: 0
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
            add: [CHOWN, FOWNER, DAC_READ_SEARCH]
        resources: {{- $resources | nindent 10 }}
        volumeMounts:
        - {name: run, mountPath: /run/meshgate}
        - {name: state, mountPath: /var/lib/meshgate}
      {{- with .Values.gateway.extraInitContainers }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      containers:
      - name: meshgate
        {{- include "meshgate.image" . | nindent 8 }}
        args: [run, --config=/etc/meshgate/config/gateway.yaml]
        {{- with .Values.gateway.envFrom }}
        envFrom: {{- toYaml . | nindent 8 }}
        {{- end }}
        env:
        {{- if .Values.ambient.enabled }}
        - {name: MESHGATE_AMBIENT, value: "true"}
        {{- end }}
        {{- if .Values.mesh.enabled }}
        - {name: MESHGATE_CAPTURE, value: "true"}
        {{- end }}
        - name: MESHGATE_NODE
          valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
        - name: MESHGATE_ADDRESS
          valueFrom: {fieldRef: {fieldPath: status.hostIPs}}
        - {name: MESHGATE_HANDOVER, value: "true"}
        - {name: MESHGATE_STARTUP_FILE, value: /run/meshgate-pod/started}
        - {name: MESHGATE_TRIAL_SECONDS, value: {{ dig "trialSeconds" 10 .Values.gateway | int | quote }} }
        {{- with .Values.gateway.env }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        startupProbe:
          exec: {command: [meshgate, started]}
          periodSeconds: 1
          timeoutSeconds: 5
          failureThreshold: 1000000
        readinessProbe:
          # 0.2.0 lacks this path, so this pod turns unready once 0.2.0 has taken over, and Kubernetes deletes it.
          # Otherwise the minReadySeconds of that version's DaemonSet could pause a rollback.
          httpGet: {path: /readyz/0.3, port: {{ (include "meshgate.ports" . | fromYaml).metrics }}}
          periodSeconds: 2
          # Longer than the watchdog needs to end a successor that hangs. Kubernetes deletes an unready old pod at once.
          failureThreshold: 6
        securityContext:
          runAsNonRoot: {{ ne $user 0 }}
          runAsUser: {{ $user }}
          runAsGroup: {{ $user }}
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
            add: {{ toJson $capabilities }}
          seccompProfile:
            type: RuntimeDefault
        resources: {{- $resources | nindent 10 }}
        volumeMounts:
        {{- if .Values.ambient.enabled }}
        - {name: ambient, mountPath: /run/meshgate-ambient, readOnly: true}
        {{- end }}
        - {name: config, mountPath: /etc/meshgate/config, readOnly: true}
        - {name: trust, mountPath: /etc/meshgate/trust, readOnly: true}
        - {name: token, mountPath: /var/run/secrets/meshgate, readOnly: true}
        - {name: run, mountPath: /run/meshgate}
        - {name: state, mountPath: /var/lib/meshgate}
        - {name: pod, mountPath: /run/meshgate-pod}
        {{- with .Values.gateway.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.gateway.extraContainers }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      volumes:
      {{- if .Values.ambient.enabled }}
      - name: ambient
        hostPath: {path: /run/meshgate-ambient, type: DirectoryOrCreate}
      {{- end }}
      - name: config
        configMap:
          name: {{ include "meshgate.gatewayConfigName" . }}
      - name: trust
        configMap: {name: meshgate-trust, optional: true}
      - name: token
        projected:
          sources:
          - serviceAccountToken: {audience: meshgate, expirationSeconds: 3600, path: token}
      - name: run
        hostPath: {path: /run/meshgate, type: DirectoryOrCreate}
      - name: state
        hostPath: {path: /var/lib/meshgate, type: DirectoryOrCreate}
      - name: pod
        emptyDir: {medium: Memory, sizeLimit: 1Mi}
      {{- with .Values.gateway.extraVolumes }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
