# The only part of meshgate that enters the network namespaces of pods. It listens on no network port.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: meshgate-helper
  namespace: meshgate-system
  labels:
    app.kubernetes.io/name: meshgate-helper
    app.kubernetes.io/part-of: meshgate
    app.kubernetes.io/version: 0.4.0
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: meshgate-helper
  updateStrategy:
    # The old helper serves until the new image is pulled and started. The new one stands by, and takes over when the
    # old one exits, so only one writes the rules of a node's pods. A helper of 0.2.0 cannot stand by: to go back to
    # that image, set maxSurge to 0 and maxUnavailable to 1.
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  template:
    metadata:
      labels:
        app.kubernetes.io/name: meshgate-helper
        app.kubernetes.io/part-of: meshgate
        app.kubernetes.io/version: 0.4.0
    spec:
      serviceAccountName: meshgate-helper
      # Strict pods need the helper for as long as they run, also while their node shuts down.
      priorityClassName: system-node-critical
      # The helper must start without the CNI plugin that it serves. It also guards probe ports in the node's namespace.
      hostNetwork: true
      # The same nodes as the gateways.
      nodeSelector:
        kubernetes.io/os: linux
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
      containers:
      - name: helper
        image: meshgate
        args:
        - helper
        - --socket=/run/meshgate-ambient/helper.sock
        - --state-dir=/var/lib/meshgate-ambient
        - --user=65532
        - --daemonset=$(POD_NAMESPACE)/meshgate-helper
        - --netns-dir=/var/run/netns
        - --cni-conf-dir=/etc/cni/net.d
        - --cni-bin-dir=/opt/cni/bin
        env:
        - name: POD_NAMESPACE
          valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
        - name: NODE_NAME
          valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
        # Only the delay matters. A version that crashes within it stops the rollout at the first node, where the old
        # helper keeps running. The gateways' manifest says why this is not minReadySeconds.
        startupProbe:
          exec: {command: [meshgate, --version]}
          initialDelaySeconds: 5
          periodSeconds: 1
          timeoutSeconds: 5
          failureThreshold: 1000000
        securityContext:
          runAsUser: 0
          # The socket belongs to root and to this group, so a gateway can connect as either user.
          runAsGroup: 65532
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
            add:
            # To enter the network namespace of a pod.
            - SYS_ADMIN
            # To write its rules and routes, and to make transparent sockets.
            - NET_ADMIN
            # To open the raw socket for UDP replies from a port that the gateway cannot bind.
            - NET_RAW
            # To keep the owner of the CNI configuration file.
            - CHOWN
            # To write to the CNI folders, which some installers give to another user.
            - DAC_OVERRIDE
          seccompProfile:
            type: RuntimeDefault
          # On nodes with SELinux, the usual type may not write to host folders. Other nodes ignore this.
          seLinuxOptions: {type: spc_t}
        # No memory limit: cgroup v2 charges the buffers of the pods' sockets to the helper, which created them.
        resources:
          requests: {cpu: 10m, memory: 32Mi}
        volumeMounts:
        # These two must have the same paths as on the node, where the CNI plugin uses them.
        - {name: socket, mountPath: /run/meshgate-ambient}
        - {name: state, mountPath: /var/lib/meshgate-ambient}
        # The runtime mounts each new pod's namespace here. Without propagation, the helper would see an empty file.
        - {name: netns, mountPath: /var/run/netns, mountPropagation: HostToContainer}
        - {name: cni-conf, mountPath: /etc/cni/net.d}
        - {name: cni-bin, mountPath: /opt/cni/bin}
      volumes:
      - name: socket
        hostPath: {path: /run/meshgate-ambient, type: DirectoryOrCreate}
      # Which pods are enrolled. On disk, so that the CNI plugin knows it after a reboot.
      - name: state
        hostPath: {path: /var/lib/meshgate-ambient, type: DirectoryOrCreate}
      # If your container runtime uses other folders, patch these three paths.
      - name: netns
        hostPath: {path: /var/run/netns, type: DirectoryOrCreate}
      - name: cni-conf
        hostPath: {path: /etc/cni/net.d, type: DirectoryOrCreate}
      - name: cni-bin
        hostPath: {path: /opt/cni/bin, type: DirectoryOrCreate}
