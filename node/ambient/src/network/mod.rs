//! What capture needs inside a pod's network namespace: nftables rules, a route, listeners and marked sockets.
//!
//! Every function blocks, acts on the calling thread's network namespace, and needs `NET_ADMIN` there.
//! docs/design/ambient-rules.md lists the rules and gives the reason for each chain.

mod marks;
mod probes;
mod repair;
mod routes;
mod rules;
mod sockets;
#[cfg(test)]
mod tests;

use std::io;

pub use probes::guard_probe_ports;
pub use repair::{restore_routes, rule_count};
pub use routes::addresses;
pub use sockets::{Listeners, PORT, SocketKind, listen, socket};

use crate::netlink::nftables::{commit, counted_packets};
pub use rules::{NodeRules, PodRules};

/// Installs or replaces the rules in one transaction, after the route that they need. A permissive pod captures only
/// if `alive`, and then for 10 s unless [`renew`] is called. A strict pod always captures.
///
/// # Errors
/// The kernel rejected the route or the rules. The previous rules then stay in force.
pub fn apply(pod: &PodRules, node: &NodeRules, alive: bool) -> io::Result<()> {
    routes::add()?;
    commit(&rules::replace(pod, node, alive)).map_err(|error| match error.raw_os_error() {
        Some(libc::EPROTONOSUPPORT | libc::EOPNOTSUPP | libc::ENOENT) => {
            let needs = "nf_tables, nft_ct, nft_nat, nft_chain_nat, nft_tproxy and nft_reject_inet";
            io::Error::new(error.kind(), format!("the kernel rejected the nftables rules; it needs {needs}: {error}"))
        }
        _ => error,
    })
}

/// Removes the rules and the route. Succeeds if there are none.
///
/// # Errors
/// The kernel rejected a request.
pub fn remove() -> io::Result<()> {
    commit(&rules::remove())?;
    routes::remove()
}

/// Makes a permissive pod capture for another 10 s.
///
/// # Errors
/// `NotFound` if the rules are gone, for example because a program in the pod flushed the ruleset.
pub fn renew() -> io::Result<()> {
    commit(&rules::set_alive(true))
}

/// Makes a permissive pod stop capturing new connections at once.
///
/// # Errors
/// `NotFound` if the rules are gone.
pub fn expire() -> io::Result<()> {
    commit(&rules::set_alive(false))
}

/// The number of connections and UDP flows that left in plain text because capture had expired, since [`apply`].
///
/// # Errors
/// The kernel rejected the request.
pub fn fallbacks() -> io::Result<u64> {
    counted_packets(rules::TABLE, rules::CAPTURE)
}
