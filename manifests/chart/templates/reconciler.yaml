{{- /* manifests/base/reconciler.yaml gives the reasons for these fields. */ -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: meshgate-reconciler
  {{- include "meshgate.metadata" . | nindent 2 }}
    app.kubernetes.io/name: meshgate-reconciler
spec:
  replicas: {{ int .Values.reconciler.replicas }}
  selector:
    matchLabels:
      app.kubernetes.io/name: meshgate-reconciler
  strategy:
    rollingUpdate:
      {{- /* A single pod stays until its successor is ready, because an older one could not be created again. */}}
      maxUnavailable: {{ if gt (int .Values.reconciler.replicas) 1 }}1{{ else }}0{{ end }}
      maxSurge: 1
  template:
    metadata:
      {{- $labels := ternary (dict "meshgate.dev/mesh" "off") dict .Values.ambient.enabled }}
      {{- $_ := set $labels "meshgate.dev/access-rules" "supported" }}
      {{- include "meshgate.podMetadata" (dict "name" "meshgate-reconciler" "values" .Values.reconciler "labels" $labels) | nindent 6 }}
    spec:
      serviceAccountName: meshgate-reconciler
      terminationGracePeriodSeconds: 20
      {{- include "meshgate.placement" (dict "image" .Values.image "values" .Values.reconciler "always" list) | nindent 6 }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: meshgate-reconciler
      containers:
      - name: meshgate
        {{- include "meshgate.image" . | nindent 8 }}
        args: [run, --config=/etc/meshgate/config/reconciler.yaml, --min-version=0.3.0]
        env:
        {{- if .Values.ambient.enabled }}
        - {name: MESHGATE_ENROLLMENT, value: "true"}
        {{- if .Values.ambient.acceptBypassedPolicies }}
        - {name: MESHGATE_ACCEPT_BYPASSED_POLICIES, value: "true"}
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
        - {name: tunnel, containerPort: 15443, protocol: UDP}
        - {name: tunnel-tcp, containerPort: 15443, protocol: TCP}
        - {name: sync, containerPort: 15444}
        - {name: join, containerPort: 15445}
        - {name: admin, containerPort: 15000}
        - {name: metrics, containerPort: 15020}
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
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: meshgate-reconciler
  {{- include "meshgate.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: meshgate-reconciler
