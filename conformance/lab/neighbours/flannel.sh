# shellcheck shell=bash disable=SC2154 # sourced by build.sh, after settings.sh
# The pod network of `cluster up --cni flannel`: Flannel with VXLAN, and kube-router for NetworkPolicies. As in k3s, they
# are services of each node, and not pods. They use the administrator's credentials.
#
# go/flannel has a newer version of Tencent's `common` module than Flannel asks for, because that one is not available.
# Only the backend for Tencent's cloud uses it. go/kube-router has Flannel's versions of the modules that both need, so that
# they are compiled once. k3s also builds kube-router with newer Kubernetes libraries than it asks for.
targets+=(flannel kube-router)

build_flannel() {
  local source main=$cache/flanneld.go
  source=$(cd flannel && go mod download && go list -m -f '{{.Dir}}' github.com/flannel-io/flannel)
  # Without the UDP backend, which is for debugging and needs a C compiler.
  grep -v /pkg/backend/udp "$source/main.go" >"$main"
  place flannel flanneld "$main" "${unoptimized[@]}"
  place flannel portmap github.com/containernetworking/plugins/plugins/meta/portmap "${unoptimized[@]}"
}
build_kube-router() { place kube-router kube-router . "${unoptimized[@]}"; }

require_flannel() {
  command -v ipset >/dev/null || die "missing; install with: apt-get install ipset"
  [[ -e /proc/sys/net/bridge ]] || die "--cni flannel needs the kernel module br_netfilter: modprobe br_netfilter"
  ! dual || die "--cni flannel does not support --dual-stack"
  build flannel kube-router
}

prepare_node_flannel() { # NODE
  ln -sf "$bin/bridge" "$bin/portmap" "$state/$1/var/lib/$prefix/cni-bin/"
  netns "$1" sysctl -qw net.bridge.bridge-nf-call-iptables=1
  start_flannel "$1"
  start_kube_router "$1"
}

# The options and the network are those of Flannel's own manifest, with this cluster's pod range.
start_flannel() { # NODE
  local etc=/var/lib/$prefix
  echo "{\"Network\": \"$cluster_cidr\", \"Backend\": {\"Type\": \"vxlan\"}}" >"$state/$1$etc/flannel.json"
  start_once_registered "$1" flannel flanneld --ip-masq --kube-subnet-mgr \
    --kubeconfig-file="$pki/admin.kubeconfig" --net-config-path="$etc/flannel.json"
  if ! enter "$1" test -e /run/flannel/subnet.env; then
    start_service "$1" flannel-cni "$here/lab/neighbours/flannel-cni" "$etc/net.d/10-flannel.conflist"
  fi
}

start_kube_router() { # NODE
  start_once_registered "$1" kube-router kube-router --kubeconfig="$pki/admin.kubeconfig" --service-cluster-ip-range="$service_cidr"
}

# Both programs exit if the kubelet has not filled in their Node yet.
start_once_registered() { # NODE SERVICE COMMAND...
  # shellcheck disable=SC2016 # expanded on the node
  local script='until kubectl get node "$NODE_NAME" -o jsonpath={.status.addresses} | grep -q InternalIP; do sleep 2; done; exec "$@"'
  start_service "$1" "$2" env NODE_NAME="$1" KUBECONFIG="$pki/admin.kubeconfig" sh -c "$script" "${@:2}"
}

install_flannel() {
  local i
  for i in $(seq 1 "$nodes"); do wait_for 120 flannel_ready "node$i"; done
}
flannel_ready() { # NODE : it has a route to every other node's pods, and kube-router's rules
  (($(netns "$1" ip route show dev flannel.1 | wc -l) == nodes - 1)) && netns "$1" iptables -S KUBE-NWPLCY-DEFAULT
}
