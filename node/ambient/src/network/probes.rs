//! Closes the probe ports of strict pods to forwarded traffic, in the node's network namespace.
//!
//! A strict pod recognizes a probe by the node's address, but connections that the node masquerades have that address
//! too. They pass the `forward` hook, which the kubelet's do not. IPVS sends them through `output`, but still with
//! the client's address.

use std::ffi::CStr;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use crate::netlink::expression::End;
use crate::netlink::nftables::{Batch, DestinationSets, Hook, commit, transaction};

const TABLE: &CStr = c"meshgate_ambient";
const FORWARD: &CStr = c"forward";
const OUTPUT: &CStr = c"output";

/// Runs before the filters of kube-proxy and the pod network, which have the priority 0.
const PRIORITY: i32 = -10;

const PROBES: DestinationSets = DestinationSets::new(c"probes4", c"probes6", 1);

/// Makes the node reset the TCP connections that it forwards to these addresses and ports, and to no others. Leave out
/// a probe port that is also exempt. An empty list removes the table.
///
/// # Errors
/// The kernel rejected the rules. The previous ones then stay in force.
pub fn guard_probe_ports(strict: &[(IpAddr, u16)]) -> io::Result<()> {
    if strict.is_empty() {
        return commit(&transaction(TABLE, Batch::delete_table));
    }
    // A kernel without IPVS need not have `nft_fib_inet`.
    let has_ipvs = || Path::new("/proc/net/ip_vs").exists();
    write_rules(strict, true).or_else(|error| if has_ipvs() { Err(error) } else { write_rules(strict, false) })
}

fn write_rules(strict: &[(IpAddr, u16)], covers_ipvs: bool) -> io::Result<()> {
    commit(&transaction(TABLE, |batch| {
        batch.add_table();
        batch.flush_rules();
        batch.add_base_chain(FORWARD, c"filter", Hook::Forward, PRIORITY);
        batch.add_base_chain(OUTPUT, c"filter", Hook::Output, PRIORITY);
        PROBES.replace(batch, &Vec::from_iter(strict.iter().copied().map(SocketAddr::from)));
        for rule in PROBES.matching(End::Destination) {
            if covers_ipvs {
                batch.add_rule(OUTPUT, rule.clone().source_not_local().reject_with_reset());
            }
            batch.add_rule(FORWARD, rule.reject_with_reset());
        }
    }))
}
