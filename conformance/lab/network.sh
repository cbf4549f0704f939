# shellcheck shell=bash
# The machine network: veth pairs into one bridge in the control machine, and
# static routes to each node's pod range. The root namespace only gets the one
# interface $prefix, and its routes go with it.

# add_ip MACHINE|root INTERFACE IPV4 IPV6
add_ip() {
  in_net "$1" ip addr add "$3/24" dev "$2"
  ! dual || in_net "$1" ip addr add "$4/64" dev "$2" nodad
}
in_net() { local machine=$1; shift; if [[ $machine == root ]]; then "$@"; else netns "$machine" "$@"; fi; }
# add_route MACHINE|root IPV4_RANGE IPV6_RANGE VIA... : VIA as `ip route` takes it, IPv4 and IPv6
add_route() {
  # shellcheck disable=SC2086 # `via ADDRESS` are two words
  in_net "$1" ip route replace "$2" $4
  # shellcheck disable=SC2086
  ! dual || in_net "$1" ip -6 route replace "$3" $5
}
make_bridge() {
  netns control ip link show br0 &>/dev/null && return
  netns control ip link add br0 type bridge
  add_ip control br0 "$control_ip" "$control_ip6"
  netns control ip link set br0 up
  # A plain switch: where the kernel has br_netfilter, the control machine's
  # kube-proxy would see, and could translate, what passes between nodes.
  netns control sysctl -qw net.bridge.bridge-nf-call-ip{,6}tables=0 2>/dev/null || true
  unplug_all
  ip link add "$prefix" type veth peer name root netns "$(machine_pid control)"
  netns control ip link set root master br0 up
  ip link set "$prefix" up
  add_ip root "$prefix" "$root_ip" "$root_ip6"
  local i ranges
  for ranges in "$service_cidr $service_cidr6" "$lb_cidr $lb_cidr6"; do
    add_route root ${ranges} "via $control_ip" "via $control_ip6" # its kube-proxy does the rest
    # Without any route the API server's own calls to Services (webhooks) would end
    # before kube-proxy's rules see them.
    add_route control ${ranges} "dev br0" "dev br0"
  done
  for i in $(seq 1 "$nodes"); do pod_route root "$i"; pod_route control "$i"; done
}
pod_route() { # MACHINE|root NODE_NUMBER
  add_route "$1" "$(pod_cidr "$2")" "$(pod_cidr6 "$2")" "via $(node_ip "$2")" "via $(node_ip6 "$2")"
}
plug_in() { # NODE_NUMBER
  local node=node$1 i
  netns "$node" ip link show eth0 &>/dev/null && return
  unplug "$node"
  netns control ip link add "$node" type veth peer name eth0 netns "$(machine_pid "$node")"
  netns control ip link set "$node" master br0 up
  netns "$node" ip link set eth0 up
  add_ip "$node" eth0 "$(node_ip "$1")" "$(node_ip6 "$1")"
  add_route "$node" default default "via $control_ip" "via $control_ip6"
  ! managed_pod_network || return 0
  for i in $(seq 1 "$nodes"); do [[ $i == "$1" ]] || pod_route "$node" "$i"; done
}
# A dead machine's namespace, and so its cable, can live on for minutes: the kernel
# keeps it while TCP connections of killed processes linger. Pull the cable here.
unplug() { netns control ip link del "$1" 2>/dev/null || true; }
unplug_all() { ip link del "$prefix" 2>/dev/null || true; }
