# shellcheck shell=bash disable=SC2154 # sourced after settings.sh
# Cilium as the pod network: `cluster up --cni cilium`. With `--proxy-mode none` it also replaces kube-proxy.
# Its configuration is what its own chart renders. MESHGATE_LAB_CILIUM_SET=KEY=VALUE,... adds values, as `helm --set` does.
#
# The agent and the operator are services of the machines, not pods. The chart's pods would attach the socket load
# balancer to the host's root cgroup and change sysctls of the whole kernel. Envoy is no Go program and does not run,
# so Cilium's policies for HTTP do not work.
targets+=(cilium)
cilium_files=$cache/cilium

build_cilium() {
  local module=github.com/cilium/cilium source version
  source=$(cd cilium && go mod download && go list -m -f '{{.Dir}}' $module)
  version=$(cat "$source/VERSION")
  rm -rf "$cilium_files"
  mkdir -p "$cilium_files/built"
  ( cd cilium && nice go build "${unoptimized[@]}" -tags osusergo,ipam_provider_operator \
    -ldflags="-s -w -X $module/pkg/version.ciliumVersion=$version" -o "$cilium_files/built/" \
    $module/{daemon,operator,plugins/cilium-cni,cilium-health/responder,cilium-dbg} )
  mv "$cilium_files/built/daemon" "$bin/cilium-agent"
  mv "$cilium_files/built/operator" "$bin/cilium-operator-generic"
  mv "$cilium_files/built/responder" "$bin/cilium-health-responder"
  mv "$cilium_files"/built/cilium-{cni,dbg} "$bin/"
  rmdir "$cilium_files/built"
  cp -r --no-preserve=mode "$source/bpf" "$cilium_files/bpf"
  cp -r --no-preserve=mode "$source/install/kubernetes/cilium" "$cilium_files/chart"
  # The release of the API that Cilium is built with.
  source=$(cd cilium && go list -m -f '{{.Dir}}' sigs.k8s.io/network-policy-api)
  install -m 644 "$source"/config/crd/experimental/*_clusternetworkpolicies.yaml "$cilium_files/cluster-network-policy.yaml"
}
require_cilium() {
  local missing=() program
  for program in clang-19 ipset; do command -v $program >/dev/null || missing+=("$program"); done
  ((${#missing[@]} == 0)) || die "missing; install with: apt-get install --no-install-recommends ${missing[*]}"
  command -v helm >/dev/null || die "--cni cilium needs Helm, to render Cilium's chart"
  ! dual || die "--cni cilium does not support --dual-stack"
  [[ $(stat -fc %T "$(cgroup2_root)" 2>/dev/null) == cgroup2fs ]] || die "--cni cilium needs cgroup v2, at least at /sys/fs/cgroup/unified"
  build cilium
}
cgroup2_root() { if [[ -e /sys/fs/cgroup/cgroup.controllers ]]; then echo /sys/fs/cgroup; else echo /sys/fs/cgroup/unified; fi; }

prepare_node_cilium() { # NODE
  local var=$state/$1/var/lib
  mkdir -p "$var/cilium/bin"
  [[ -d $var/cilium/bpf ]] || cp -r "$cilium_files/bpf" "$var/cilium/"
  ln -sf "$(command -v clang-19)" "$var/cilium/bin/clang"
  ln -sf "$bin/cilium-cni" "$var/$prefix/cni-bin/"
  enter "$1" bash -ec "$(declare -f confine_cilium); confine_cilium \"\$0\"" "$(cgroup2_root)/$prefix/$1" || die "cannot prepare $1 for Cilium"
  [[ ! -d $state/cilium-config ]] || start_cilium_agent "$1" # after a crash
}
# Runs in a node. Shows the agent only the node's part of the kernel.
confine_cilium() { # CGROUP
  [[ ! -e /run/cilium/confined ]] || return 0
  mkdir -p /run/cilium/{cgroupv2,proc/sys/{net,kernel}} /run/netns
  ln -sfn /run/netns /run/cilium/netns
  mount -t bpf bpf /sys/fs/bpf
  # Without a mount here, the agent would mount the root of the tree.
  mount --bind "$1" /run/cilium/cgroupv2
  # The network's sysctls are the node's own. The others are plain files.
  mount --bind /proc/sys/net /run/cilium/proc/sys/net
  cp /proc/sys/kernel/{unprivileged_bpf_disabled,timer_migration} /run/cilium/proc/sys/kernel/
  touch /run/cilium/confined
}
# Cilium's programs exit when they lose the API server, and rely on the kubelet to start them again.
start_restarting() { # MACHINE SERVICE COMMAND...
  # shellcheck disable=SC2016 # for the inner shell
  start_service "$1" "$2" bash -c 'trap "kill \$!; wait; exit" TERM; while :; do "$@" & wait $!; sleep 2; done' "${@:2}"
}
start_cilium_agent() { # NODE
  enter "$1" test -e /run/cilium/confined || die "$1 is not prepared for Cilium"
  start_restarting "$1" cilium-agent env PATH="/var/lib/cilium/bin:$PATH" K8S_NODE_NAME="$1" CILIUM_K8S_NAMESPACE=kube-system \
    cilium-agent --config-dir="$state/cilium-config" --k8s-kubeconfig-path="$pki/admin.kubeconfig" \
    --cgroup-root=/run/cilium/cgroupv2 --procfs=/run/cilium/proc --write-cni-conf-when-ready="/var/lib/$prefix/net.d/05-cilium.conflist"
}

install_cilium() {
  local i
  [[ -d $state/cilium-config ]] || configure_cilium
  start_restarting control cilium-operator env CILIUM_K8S_NAMESPACE=kube-system \
    cilium-operator-generic --config-dir="$state/cilium-config" --k8s-kubeconfig-path="$pki/admin.kubeconfig"
  for i in $(seq 1 "$nodes"); do start_cilium_agent "node$i"; done
  for i in $(seq 1 "$nodes"); do wait_for 600 has_cilium_datapath "node$i"; done
  for i in $(seq 1 "$nodes"); do route_to_cilium_pods "$i"; done
}
# The agent reports that it is healthy long before it has compiled its programs. The one for pods comes last.
has_cilium_datapath() { enter "$1" bash -c 'compgen -G "/sys/fs/bpf/cilium/endpoints/*/links/cil_from_container"'; }
configure_cilium() { # applies the chart's ConfigMap, and writes it out as the kubelet would: a file for each key
  local folder=$state/cilium-config.new key value
  local values=(
    # The default, 10.0.0.0/8, contains the machines and the Services.
    --set "ipam.operator.clusterPoolIPv4PodCIDRList={$cluster_cidr}"
    # The operator would taint every node, because it finds no pod of the agent there.
    --set operator.setNodeTaints=false
    --set k8sClusterNetworkPolicy.enabled=true
  )
  kubectl apply --server-side -f "$cilium_files/cluster-network-policy.yaml" >/dev/null
  [[ $proxy_mode != none ]] || values+=(--set kubeProxyReplacement=true)
  [[ -z ${MESHGATE_LAB_CILIUM_SET:-} ]] || values+=(--set "$MESHGATE_LAB_CILIUM_SET")
  helm template cilium "$cilium_files/chart" --namespace kube-system --show-only templates/cilium-configmap.yaml "${values[@]}" |
    kubectl apply --server-side -f - >/dev/null
  mkdir -p "$folder"
  # shellcheck disable=SC2016 # a Go template
  kubectl -n kube-system get configmap cilium-config -o go-template='{{range $key, $value := .data}}{{$key}} {{$value}}{{"\n"}}{{end}}' |
    while read -r key value; do [[ -z $key ]] || printf %s "$value" >"$folder/$key"; done
  mv "$folder" "$state/cilium-config"
}
route_to_cilium_pods() { # NODE_NUMBER : Cilium ignores a Node's podCIDRs, and gives it a range of its own choice
  local range machine
  range=$(kubectl get ciliumnode "node$1" -o jsonpath='{.spec.ipam.podCIDRs[0]}')
  for machine in root control; do in_net $machine ip route replace "$range" via "$(node_ip "$1")"; done
}
