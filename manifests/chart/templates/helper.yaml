{{- /* manifests/components/ambient/helper.yaml gives the reasons for these fields. */}}
{{- if .Values.ambient.enabled }}
{{- $ambient := .Values.ambient -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: meshgate-helper
  {{- include "meshgate.componentMetadata" (dict "root" . "name" "meshgate-helper" "values" $ambient.helper) | nindent 2 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: meshgate-helper
  updateStrategy:
    rollingUpdate: {{- include "meshgate.surge" $ambient.helper | nindent 6 }}
  {{- with $ambient.helper.minReadySeconds }}
  minReadySeconds: {{ int . }}
  {{- end }}
  {{- with include "meshgate.historyLimit" (dict "root" . "values" $ambient.helper) }}
  revisionHistoryLimit: {{ . }}
  {{- end }}
  template:
    metadata:
      {{- include "meshgate.podMetadata" (dict "root" . "name" "meshgate-helper" "values" $ambient.helper) | nindent 6 }}
    spec:
      serviceAccountName: meshgate-helper
      hostNetwork: true
      {{- with $ambient.helper.dnsPolicy }}
      dnsPolicy: {{ . }}
      {{- end }}
      {{- with $ambient.helper.dnsConfig }}
      dnsConfig: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $ambient.helper.hostAliases }}
      hostAliases: {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- include "meshgate.gatewayPlacement" (dict "root" . "workload" "helper") | nindent 6 }}
      {{- with $ambient.helper.extraInitContainers }}
      initContainers: {{- toYaml . | nindent 6 }}
      {{- end }}
      containers:
      - name: helper
        {{- include "meshgate.image" . | nindent 8 }}
        args:
        - helper
        - --socket=/run/meshgate-ambient/helper.sock
        - --state-dir=/var/lib/meshgate-ambient
        - --user=65532
        - --daemonset=$(POD_NAMESPACE)/meshgate-helper
        - --netns-dir=/var/run/netns
        {{- if $ambient.cni.enabled }}
        - --cni-conf-dir=/etc/cni/net.d
        - --cni-bin-dir=/opt/cni/bin
        {{- end }}
        {{- with $ambient.helper.envFrom }}
        envFrom: {{- toYaml . | nindent 8 }}
        {{- end }}
        env:
        - name: POD_NAMESPACE
          valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
        - name: NODE_NAME
          valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
        {{- with $ambient.helper.env }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        startupProbe:
          exec: {command: [meshgate, --version]}
          initialDelaySeconds: 5
          periodSeconds: 1
          timeoutSeconds: 5
          failureThreshold: 1000000
        securityContext:
          runAsUser: 0
          runAsGroup: 65532
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
            add: [SYS_ADMIN, NET_ADMIN, NET_RAW{{ if $ambient.cni.enabled }}, CHOWN, DAC_OVERRIDE{{ end }}]
          seccompProfile:
            type: RuntimeDefault
          seLinuxOptions: {type: spc_t}
        resources: {{- include "meshgate.helperResources" . | nindent 10 }}
        volumeMounts:
        - {name: socket, mountPath: /run/meshgate-ambient}
        - {name: state, mountPath: /var/lib/meshgate-ambient}
        - {name: netns, mountPath: /var/run/netns, mountPropagation: HostToContainer}
        {{- if $ambient.cni.enabled }}
        - {name: cni-conf, mountPath: /etc/cni/net.d}
        - {name: cni-bin, mountPath: /opt/cni/bin}
        {{- end }}
        {{- with $ambient.helper.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with $ambient.helper.extraContainers }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      volumes:
      - name: socket
        hostPath: {path: /run/meshgate-ambient, type: DirectoryOrCreate}
      - name: state
        hostPath: {path: /var/lib/meshgate-ambient, type: DirectoryOrCreate}
      - name: netns
        hostPath: {path: {{ $ambient.netnsDir }}, type: DirectoryOrCreate}
      {{- if $ambient.cni.enabled }}
      - name: cni-conf
        hostPath: {path: {{ $ambient.cni.confDir }}, type: DirectoryOrCreate}
      - name: cni-bin
        hostPath: {path: {{ $ambient.cni.binDir }}, type: DirectoryOrCreate}
      {{- end }}
      {{- with $ambient.helper.extraVolumes }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
{{- end }}
