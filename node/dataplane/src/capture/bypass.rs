//! Pod networks that balance connections to Services themselves, before the node's netfilter sees them: there,
//! nothing is captured, and nothing fails either.

use rustix::net::netdevice::name_to_index;
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};

/// Interfaces that they make on every node, and whose they are.
const NETWORKS: [(&str, &str); 4] = [
    ("cilium_host", "Cilium"),
    ("bpfin.cali", "Calico with eBPF"),
    ("antrea-gw0", "Antrea"),
    ("ovn-k8s-mp0", "OVN-Kubernetes"),
];

/// What is to be told where this node has such a network.
pub fn found() -> Option<String> {
    let socket = socket_with(AddressFamily::INET, SocketType::DGRAM, SocketFlags::CLOEXEC, None).ok()?;
    let (interface, network) = NETWORKS.iter().find(|(interface, _)| name_to_index(&socket, interface).is_ok())?;
    Some(format!(
        "{network} (interface {interface}) leads connections of pods to Services past the node's netfilter, and none \
         has come here so far"
    ))
}
