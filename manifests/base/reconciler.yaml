apiVersion: apps/v1
kind: Deployment
metadata:
  name: meshgate-reconciler
  labels:
    app.kubernetes.io/name: meshgate-reconciler
spec:
  # One leader, and one standby that holds the same state and can take over.
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: meshgate-reconciler
  strategy:
    rollingUpdate:
      maxUnavailable: 1
      maxSurge: 1
  template:
    metadata:
      labels:
        app.kubernetes.io/name: meshgate-reconciler
        app.kubernetes.io/part-of: meshgate
        app.kubernetes.io/version: 0.4.0
        # rollback-guard.yaml refuses a pod without this label.
        meshgate.dev/access-rules: supported
    spec:
      serviceAccountName: meshgate-reconciler
      priorityClassName: meshgate
      terminationGracePeriodSeconds: 20
      nodeSelector:
        kubernetes.io/os: linux
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - {key: kubernetes.io/arch, operator: In, values: [amd64, arm64]}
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
        image: meshgate
        # rollback-guard.yaml relies on --min-version.
        args: [run, --config=/etc/meshgate/config/reconciler.yaml, --min-version=0.3.0]
        env:
        - name: MESHGATE_NODE
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: MESHGATE_ADDRESS
          valueFrom: {fieldRef: {fieldPath: status.podIP}}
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
        resources:
          requests: {cpu: 100m, memory: 128Mi}
          limits: {memory: 1Gi}
        volumeMounts:
        - {name: config, mountPath: /etc/meshgate/config, readOnly: true}
        - {name: run, mountPath: /run/meshgate}
        - {name: state, mountPath: /var/lib/meshgate}
      volumes:
      - name: config
        projected:
          sources:
          - configMap: {name: meshgate-reconciler-config}
          # If an overlay merges a reconciler.yaml into the gateways' ConfigMap, that file wins.
          - configMap: {name: meshgate-config}
      # The listeners' private keys are never written to disk.
      - name: run
        emptyDir: {medium: Memory, sizeLimit: 64Mi}
      - name: state
        emptyDir: {}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: meshgate-reconciler
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: meshgate-reconciler
