# shellcheck shell=bash disable=SC2034 # sourced; the others use these
# Facts that every script here shares. Source it.
here=$(dirname "$(dirname "$(realpath "${BASH_SOURCE[0]}")")") # conformance/
cache=${MESHGATE_LAB_CACHE:-$HOME/.cache/meshgate/conformance} # never below /var or /run: machines have their own
bin=$cache/bin images=$cache/images crds=$cache/crds
# A machine may have several clusters, 0 to 9: MESHGATE_LAB=1 for every command to the second.
number=${MESHGATE_LAB:-0}
state=$cache/state${number#0} prefix=meshgate-lab${number#0} # prefix: of cgroups, folders, this machine's network interface
program=meshgate-lab
PATH=$bin:$PATH     # its kubectl, not one of another version
gateway_api=v1.6.3  # whose CRDs `up` applies

# What `cluster up` may choose. It holds until `cluster down`.
nodes=3
proxy_mode=nftables # or iptables; or none, if the pod network replaces kube-proxy
cni=ptp             # or bridge; or flannel or cilium, see lab/neighbours
rp_filter=0         # 1: strict reverse path filter in all machines
dual_stack=no       # yes: IPv6 beside IPv4 for pods, Services and nodes
bare=no             # yes: neither CoreDNS nor the CRDs of the Gateway API
# shellcheck source=/dev/null
[[ ! -e $state/settings ]] || . "$state/settings"
settings() { local name; for name in nodes proxy_mode cni rp_filter dual_stack bare; do echo "$name=${!name}"; done; }

# The machine network: one bridge in the control machine. .1 is the control
# machine, .1<i> is node<i>, .254 is this (root) network namespace.
net=10.88.$number net6=fd00:10:88:$number
control_ip=$net.1 control_ip6=$net6::1
root_ip=$net.254 root_ip6=$net6::fe
node_ip() { echo "$net.1$1"; }             # node_ip 2 -> 10.88.0.12
node_ip6() { echo "$net6::1$1"; }
pods=$((244 + number)) services=$((96 + 2 * number)) balanced=$((97 + 2 * number))
pod_cidr() { echo "10.$pods.$1.0/24"; }    # one static range per node
pod_cidr6() { echo "fd00:10:$pods:$1::/64"; }
cluster_cidr=10.$pods.0.0/16 cluster_cidr6=fd00:10:$pods::/48
service_cidr=10.$services.0.0/16 service_cidr6=fd00:10:$services::/112
api_service_ip=10.$services.0.1
dns_ip=10.$services.0.10
lb_cidr=10.$balanced.0.0/24 lb_cidr6=fd00:10:$balanced::/112 # for Services of type LoadBalancer
domain=cluster.local
pause_image=registry.k8s.io/pause:3.10.1

machines() { echo control; seq -f 'node%g' 1 "$nodes"; }
# Flannel and Cilium write their own CNI configuration and routes. The other two are plain CNI plugins.
managed_pod_network() { [[ $cni == flannel || $cni == cilium ]]; }
dual() { [[ $dual_stack == yes ]]; }
with6() { if dual; then echo "$1,$2"; else echo "$1"; fi; } # IPV4 IPV6 : as flags take them
[[ $number == [0-9] ]] || { echo "conformance: MESHGATE_LAB=$number: must be 0 to 9" >&2; exit 1; }
die() { echo "conformance: $*" >&2; exit 1; }
checkout_version() { sed -n 's/^appVersion: //p' "$here/../manifests/chart/Chart.yaml"; }
# wait_for SECONDS COMMAND... : polls until the command succeeds
wait_for() {
  local deadline=$((SECONDS + $1)); shift
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < deadline)) || die "timed out waiting for: $*"
    sleep 0.2
  done
}
# One at a time: held until the script ends. Daemons close it (8>&-).
lock() { # WHAT
  mkdir -p "$cache"
  exec 8>"$cache/$1.lock"
  flock --nonblock 8 && return
  echo "waiting for another run, which holds $cache/$1.lock" >&2
  flock --wait 900 8 || die "another run has held $cache/$1.lock for 900 s"
}
