apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: meshgate-gateway
  labels:
    app.kubernetes.io/name: meshgate-gateway
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: meshgate-gateway
  updateStrategy:
    # The new pod starts beside the old one and takes over its listening sockets.
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  template:
    metadata:
      labels:
        app.kubernetes.io/name: meshgate-gateway
        app.kubernetes.io/part-of: meshgate
        app.kubernetes.io/version: 0.4.0
    spec:
      serviceAccountName: meshgate-gateway
      automountServiceAccountToken: false
      # The kubelet does not evict a critical pod, admits it under disk pressure, and stops it last at a shutdown.
      priorityClassName: system-node-critical
      # The host network preserves client addresses, and keeps the tunnel between nodes off any
      # overlay network.
      hostNetwork: true
      # Resolves the Service name of a trace collector. Starting, joining and routing need no DNS.
      dnsPolicy: ClusterFirstWithHostNet
      nodeSelector:
        kubernetes.io/os: linux
      # A pod that can never start on its node would block every rollout.
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - {key: kubernetes.io/arch, operator: In, values: [amd64, arm64]}
              - {key: eks.amazonaws.com/compute-type, operator: NotIn, values: [fargate]}
              - {key: type, operator: NotIn, values: [virtual-kubelet]}
      tolerations:
      - operator: Exists
      # drainLeadSeconds + drainSeconds + 10 s for the final shutdown. SIGTERM starts the whole
      # drain, so no preStop hook is needed.
      terminationGracePeriodSeconds: 280
      initContainers:
      # The kubelet creates hostPath folders as root. This hands them to the gateway's user.
      - name: own
        image: meshgate
        args: [own, --user=65532, /run/meshgate, /var/lib/meshgate]
        securityContext:
          runAsUser: 0
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
            add:
            # To change the owner of the two folders.
            - CHOWN
            # To change the mode of files that the gateway's user already owns.
            - FOWNER
            # To read the folders once only that user has access.
            - DAC_READ_SEARCH
        # A ResourceQuota demands them of every container. The gateway's own add nothing to the pod's total.
        resources:
          requests: {cpu: 100m, memory: 256Mi}
          limits: {memory: 1Gi}
        volumeMounts:
        - {name: run, mountPath: /run/meshgate}
        - {name: state, mountPath: /var/lib/meshgate}
      containers:
      - name: meshgate
        image: meshgate
        args: [run, --config=/etc/meshgate/config/gateway.yaml]
        env:
        - name: MESHGATE_NODE
          valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
        - name: MESHGATE_ADDRESS
          # Both address families on a dual-stack cluster.
          valueFrom: {fieldRef: {fieldPath: status.hostIPs}}
        - {name: MESHGATE_HANDOVER, value: "true"}
        - {name: MESHGATE_STARTUP_FILE, value: /run/meshgate-pod/started}
        # The old pod takes the sockets back if the new one dies within this time. With minReadySeconds instead, a
        # rollout can pause: Kubernetes keeps one timer for a DaemonSet, and overlooks a pod that is ready just after another.
        - {name: MESHGATE_TRIAL_SECONDS, value: "10"}
        # Declare no ports: on the host network they become host ports, and the scheduler would not place the new pod
        # beside the old one.
        #
        # Both pods share the node's ports, so the old one could answer the new one's readiness probe. This probe reads
        # a file that only this pod's process writes. It never gives up, because a restart would not help.
        startupProbe:
          exec: {command: [meshgate, started]}
          periodSeconds: 1
          timeoutSeconds: 5
          failureThreshold: 1000000
        # There is no liveness probe: a broken process exits by itself, and killing a slow one
        # makes an overload worse.
        readinessProbe:
          # Not the chart's /readyz/0.3: in an upgrade from 0.1.0, that version must answer the new pod's probe.
          httpGet: {path: /readyz, port: 15020}
          periodSeconds: 2
          # Longer than the watchdog needs to end a successor that hangs. Kubernetes deletes an unready old pod at once.
          failureThreshold: 6
        securityContext:
          runAsNonRoot: true
          runAsUser: 65532
          runAsGroup: 65532
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          # Listeners bind ports above 1023 (their Services map the ports), so no capability is needed.
          # The components low-ports (for the modes `pool` and `host`) and mesh add what they need.
          capabilities:
            drop: [ALL]
            add: []
          seccompProfile:
            type: RuntimeDefault
        resources:
          requests: {cpu: 100m, memory: 256Mi}
          limits: {memory: 1Gi}
        volumeMounts:
        - {name: config, mountPath: /etc/meshgate/config, readOnly: true}
        - {name: trust, mountPath: /etc/meshgate/trust, readOnly: true}
        - {name: token, mountPath: /var/run/secrets/meshgate, readOnly: true}
        - {name: run, mountPath: /run/meshgate}
        - {name: state, mountPath: /var/lib/meshgate}
        - {name: pod, mountPath: /run/meshgate-pod}
      volumes:
      - name: config
        configMap: {name: meshgate-config}
      - name: trust
        configMap:
          name: meshgate-trust
          # The first reconciler creates it. Until then the gateway logs that it is waiting.
          optional: true
      - name: token
        projected:
          sources:
          - serviceAccountToken:
              # This token only proves the node's identity to a reconciler.
              audience: meshgate
              expirationSeconds: 3600
              path: token
      # The node certificate and the listeners' private keys. On tmpfs, so that they survive a process
      # restart but not a reboot.
      - name: run
        hostPath: {path: /run/meshgate, type: DirectoryOrCreate}
      # The persisted routing state, so that a restarted gateway can serve without any other peer.
      - name: state
        hostPath: {path: /var/lib/meshgate, type: DirectoryOrCreate}
      # The file for the startup probe.
      - name: pod
        emptyDir: {medium: Memory, sizeLimit: 1Mi}
