//! Closes the probe ports of strict pods to forwarded traffic, in the node's network namespace.
//!
//! A strict pod recognizes a probe by the node's address, but connections that the node masquerades have that address
//! too. They pass the `forward` hook, which the kubelet's do not.

use std::ffi::CStr;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::netlink::expression::Rule;
use crate::netlink::nftables::{Batch, Hook, Set, commit, transaction};

const TABLE: &CStr = c"meshgate_ambient";
const CHAIN: &CStr = c"forward";

/// Runs before the filters of kube-proxy and the pod network, which have the priority 0.
const PRIORITY: i32 = -10;

/// The sets, each with an address of its family.
const SETS: [(Set, IpAddr); 2] = [
    (Set::ipv4_and_port(c"probes4", 1), IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
    (Set::ipv6_and_port(c"probes6", 2), IpAddr::V6(Ipv6Addr::UNSPECIFIED)),
];

/// Makes the node reset the TCP connections that it forwards to these addresses and ports, and to no others. Leave out
/// a probe port that is also exempt. An empty list removes the table.
///
/// # Errors
/// The kernel rejected the rules. The previous ones then stay in force.
pub fn guard_probe_ports(strict: &[(IpAddr, u16)]) -> io::Result<()> {
    if strict.is_empty() {
        return commit(&transaction(TABLE, Batch::delete_table));
    }
    commit(&transaction(TABLE, |batch| {
        batch.add_table();
        batch.flush_rules();
        batch.add_base_chain(CHAIN, c"filter", Hook::Forward, PRIORITY);
        for (set, like) in &SETS {
            let same = strict.iter().filter(|(address, _)| address.is_ipv4() == like.is_ipv4());
            batch.add_set(set);
            batch.flush_set(set);
            batch.add_destinations(set, &Vec::from_iter(same.copied().map(SocketAddr::from)));
            batch.add_rule(CHAIN, Rule::new().destination_in(*like, set.name).reject_with_reset());
        }
    }))
}
