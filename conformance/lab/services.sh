# shellcheck shell=bash
# How each daemon is configured and started.
pki=$state/pki

start_etcd() {
  start_service control etcd "$program" etcd --data-dir=/var/lib/etcd --name="$prefix" \
    --listen-client-urls=http://127.0.0.1:2379 --advertise-client-urls=http://127.0.0.1:2379 \
    --listen-peer-urls=http://127.0.0.1:2380 --initial-advertise-peer-urls=http://127.0.0.1:2380 \
    --initial-cluster="$prefix"=http://127.0.0.1:2380 \
    --unsafe-no-fsync --auto-compaction-retention=5m --log-level=warn
}
start_apiserver() {
  start_service control kube-apiserver "$program" kube-apiserver \
    --advertise-address="$control_ip" --etcd-servers=http://127.0.0.1:2379 \
    --service-cluster-ip-range="$(with6 "$service_cidr" "$service_cidr6")" --allow-privileged \
    --feature-gates=ClusterTrustBundle=true --runtime-config=certificates.k8s.io/v1beta1/clustertrustbundles=true \
    --authorization-mode=Node,RBAC --enable-admission-plugins=NodeRestriction --anonymous-auth=false \
    --client-ca-file="$pki/ca.crt" --tls-cert-file="$pki/apiserver.crt" --tls-private-key-file="$pki/apiserver.key" \
    --kubelet-certificate-authority="$pki/ca.crt" --kubelet-preferred-address-types=InternalIP \
    --kubelet-client-certificate="$pki/apiserver-to-kubelet.crt" --kubelet-client-key="$pki/apiserver-to-kubelet.key" \
    --service-account-issuer="https://kubernetes.default.svc.$domain" \
    --service-account-key-file="$pki/service-account.pub" --service-account-signing-key-file="$pki/service-account.key"
}
start_controller_manager() {
  start_service control kube-controller-manager "$program" kube-controller-manager \
    --kubeconfig="$pki/kube-controller-manager.kubeconfig" --leader-elect=false --bind-address=127.0.0.1 \
    --flex-volume-plugin-dir=/var/lib/$prefix/volume-plugins \
    --use-service-account-credentials --service-account-private-key-file="$pki/service-account.key" --root-ca-file="$pki/ca.crt"
}
start_scheduler() {
  start_service control kube-scheduler "$program" kube-scheduler \
    --kubeconfig="$pki/kube-scheduler.kubeconfig" --leader-elect=false --bind-address=127.0.0.1
}
start_load_balancer() { # in the root network: it sets the routes from there; process 1 has the control machine's network
  spaces=${namespaces/--net/} start_service control load-balancer load-balancer --kubeconfig="$pki/admin.kubeconfig" \
    --pool="$(with6 "$lb_cidr" "$lb_cidr6")" --mode="$(balancer_mode)" --nat-namespace=/proc/1/ns/net
}
balancer_mode() { cat "$state/balancer" 2>/dev/null || echo l2; }
start_kube_proxy() { # MACHINE NODE : NODE's object gives it addresses and zone
  # No pod network runs on the control machine, so that one always needs kube-proxy.
  [[ $proxy_mode != none || $1 == control ]] || return 0
  # conntrack maximums are kernel-wide and read-only in a network namespace: 0 leaves them.
  start_service "$1" kube-proxy "$program" kube-proxy --kubeconfig="$pki/kube-proxy.kubeconfig" \
    --proxy-mode="${proxy_mode/none/nftables}" --cluster-cidr="$(with6 "$cluster_cidr" "$cluster_cidr6")" --hostname-override="$2" \
    --conntrack-max-per-core=0 --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0
}

start_containerd() { # NODE
  local etc=$state/$1/var/lib/$prefix
  mkdir -p "$etc/net.d" "$etc/cni-bin"
  cat > "$etc/containerd.toml" <<TOML
version = 3
root = "/var/lib/containerd"
state = "/run/containerd"
[grpc]
address = "/run/containerd/containerd.sock"
[plugins."io.containerd.internal.v1.opt"]
path = "/var/lib/containerd/opt" # not /opt, which is the host's
[plugins."io.containerd.cri.v1.images".pinned_images]
sandbox = "$pause_image"
[plugins."io.containerd.cri.v1.runtime".cni]
bin_dirs = ["/var/lib/$prefix/cni-bin", "$bin"] # the first is the node's own, for plugins that pods install
conf_dir = "/var/lib/$prefix/net.d"
[plugins."io.containerd.cri.v1.runtime"]
restrict_oom_score_adj = true # this root may lack CAP_SYS_RESOURCE; runc then fails to start any pod
[plugins."io.containerd.cri.v1.runtime".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
base_runtime_spec = "/var/lib/$prefix/container.json"
TOML
  # A soft limit of 1,024 files and a high hard one, as containers inherit them from systemd under containerd 2.
  # They cannot inherit them here, because Debian 12's runc raises its own soft limit and passes that on.
  "$bin/ctr" oci spec | sed -E "s/\"(hard|soft)\": [0-9]+/\"\1\": 1024/; s/\"hard\": 1024/\"hard\": $(ulimit -Hn)/" > "$etc/container.json"
  if managed_pod_network; then "prepare_node_$cni" "$1"; else configure_plain_network "$1"; fi
  start_service "$1" containerd containerd --config /var/lib/$prefix/containerd.toml
}
configure_plain_network() { # NODE
  local number=${1#node} etc=$state/$1/var/lib/$prefix
  ln -sf "$bin/ptp" "$bin/bridge" "$etc/cni-bin/" # meshgate's helper looks for the pod network's plugin there
  # ptp routes all pod traffic, even within a node. With a bridge, Services between
  # pods of one node need br_netfilter: their answers would bypass kube-proxy's rules.
  # Addresses are kept in /run: a machine that went down has no pods.
  local plugin='"type": "ptp"'
  if [[ $cni == bridge ]]; then
    plugin='"type": "bridge", "bridge": "cni0", "isGateway": true, "hairpinMode": true'
    netns "$1" sysctl -qw net.bridge.bridge-nf-call-ip{,6}tables=1 || die "--cni bridge needs the kernel module br_netfilter: modprobe br_netfilter"
  fi
  local routes='{"dst": "0.0.0.0/0"}' ranges="[{\"subnet\": \"$(pod_cidr "$number")\"}]"
  if dual; then
    routes+=', {"dst": "::/0"}' ranges+=", [{\"subnet\": \"$(pod_cidr6 "$number")\"}]"
  fi
  cat > "$etc/10-pods.conflist" <<JSON
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{$plugin, "ipMasq": false, "mtu": 1500,
  "ipam": {"type": "host-local", "dataDir": "/run/cni-addresses", "routes": [$routes], "ranges": [$ranges]}}]}
JSON
  # What a pod has added to the configuration survives a reboot.
  [[ -e $etc/net.d/10-pods.conflist ]] || cp "$etc/10-pods.conflist" "$etc/net.d/"
}
keep_cni_config() { # NODE : a copy of the pod network's file from before meshgate, where configure_plain_network has its own
  local etc=$state/$1/var/lib/$prefix
  compgen -G "$etc/*.conflist" >/dev/null || cp "$etc"/net.d/*.conflist "$etc/"
}
start_kubelet() { # NODE
  local number=${1#node} etc=$state/$1/var/lib/$prefix root
  for root in $(cgroup_roots); do mkdir -p "$root/$prefix/$1/pods"; done
  mkdir -p "$etc/static-pods"
  echo "search $domain" > "$etc/resolv.conf"
  cat > "$etc/kubelet.yaml" <<YAML
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: $(node_ip "$number")
authentication: {anonymous: {enabled: false}, x509: {clientCAFile: $pki/ca.crt}}
tlsCertFile: $pki/$1.crt
tlsPrivateKeyFile: $pki/$1.key
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
clusterDNS: [$dns_ip]
clusterDomain: $domain
resolvConf: /var/lib/$prefix/resolv.conf
cgroupDriver: cgroupfs
cgroupRoot: /$prefix/$1/pods
enforceNodeAllocatable: [pods]
failCgroupV1: false
failSwapOn: false
# The disk is shared with everything else here: never evict or delete images for it.
evictionHard: {memory.available: 1Mi, nodefs.available: 1Mi, nodefs.inodesFree: "1", imagefs.available: 1Mi}
imageGCHighThresholdPercent: 100
volumePluginDir: /var/lib/$prefix/volume-plugins # not below /usr, which is the host's
staticPodPath: /var/lib/$prefix/static-pods
registerNode: true
nodeStatusUpdateFrequency: 5s
YAML
  start_service "$1" kubelet "$program" kubelet --kubeconfig="$pki/$1.kubeconfig" --hostname-override="$1" \
    --node-ip="$(with6 "$(node_ip "$number")" "$(node_ip6 "$number")")" --config=/var/lib/$prefix/kubelet.yaml
}
