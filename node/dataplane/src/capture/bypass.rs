//! Detects pod networks that load-balance Service connections before the node's netfilter sees them. On such a node
//! nothing is captured, and no error would otherwise show it.

use rustix::net::netdevice::name_to_index;
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};

/// An interface that each such network creates on every node, and the network's name.
const NETWORKS: [(&str, &str); 4] = [
    ("cilium_host", "Cilium"),
    ("bpfin.cali", "Calico with eBPF"),
    ("antrea-gw0", "Antrea"),
    ("ovn-k8s-mp0", "OVN-Kubernetes"),
];

/// Returns a message for the operator if this node has such a network.
pub(super) fn detect() -> Option<String> {
    let socket = socket_with(AddressFamily::INET, SocketType::DGRAM, SocketFlags::CLOEXEC, None).ok()?;
    let (interface, network) = NETWORKS.iter().find(|(interface, _)| name_to_index(&socket, interface).is_ok())?;
    Some(format!(
        "{network} (interface {interface}) load-balances Service connections before the node's netfilter, and no \
         connection has been captured so far"
    ))
}
