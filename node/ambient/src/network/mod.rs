//! What capture needs inside a pod's network namespace: nftables rules, a route, listeners and marked sockets.
//!
//! Every function blocks, acts on the calling thread's network namespace, and needs `NET_ADMIN` there.
//! docs/design/ambient-rules.md lists the rules and gives the reason for each chain.

mod attachment;
mod callers;
mod connections;
mod datagram;
mod dialled;
mod forwarded;
mod ingress;
mod interface;
mod marks;
mod outbound;
mod packet;
mod probes;
mod queue;
mod repair;
mod routes;
mod rules;
mod settings;
mod sockets;
mod steering;
#[cfg(test)]
mod tests;

use std::io;
use std::net::IpAddr;

pub(crate) use callers::plaintext_callers;
pub use callers::{PlaintextCaller, PlaintextCallers};
pub use datagram::{FlowEnds, is_flush_query};
pub(crate) use dialled::{can_end_connections, end_dialled};
pub(crate) use forwarded::end_forwarded;
pub(crate) use interface::addresses_of;
pub(crate) use outbound::Outbound;
pub use packet::{Direction, DnsPacket, HeldPacket};
pub use probes::guard_probe_ports;
pub use queue::{Logged, PacketQueue};
pub use repair::{restore_routes, rule_count};
pub(crate) use routes::add as add_routes;
pub use routes::addresses;
pub(crate) use settings::{Attachment, EgressSettings, Exclusion, Settings};
pub use settings::{NodeRules, PodRules};
pub use sockets::{Listeners, PORT, SocketKind, initial_sequence, listen, socket};
pub use steering::Steering;

use crate::netlink::nftables::{commit, counted_packets};
use connections::Connections;
use rules::Ruleset;

/// Installs or replaces the rules in one transaction, after the route that they need. A permissive pod captures only
/// if `alive`, and then for 10 s unless [`renew`] is called. A strict pod always captures.
///
/// # Errors
/// The kernel rejected the route or the rules. The previous rules then stay in force.
pub fn apply(pod: &PodRules, node: &NodeRules, alive: bool) -> io::Result<()> {
    let settings = Settings { pod: pod.clone(), node: node.clone(), ..Settings::default() };
    install(&settings, alive, &mut Outbound::default()).map(drop)
}

/// The optional features of the kernel that a pod's rules use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KernelFeatures {
    /// `nft_log`, to hold packets.
    pub log: bool,
    /// `CONFIG_NF_CONNTRACK_TIMEOUT`.
    pub timeouts: bool,
}

impl KernelFeatures {
    /// How a captured pod differs from one on the plain network, and why. `group` is that of its queue, or why it has none.
    pub(crate) fn limitation(self, group: &Result<u16, String>) -> Option<String> {
        let unheld =
            "connect() succeeds before the server has accepted, and traffic that leaves the mesh passes the gateway";
        match group {
            Err(error) => Some(format!("{unheld}: cannot use nfnetlink_log in the pod: {error}")),
            Ok(_) if !self.log => Some(format!("{unheld}: the kernel lacks nft_log")),
            Ok(_) if !self.timeouts => Some(
                "a half-closed connection can break after 60 s of silence: the kernel lacks CONFIG_NF_CONNTRACK_TIMEOUT".to_owned(),
            ),
            Ok(_) => None,
        }
    }
}

/// Like [`apply`]. It leaves out what the kernel lacks. The caller keeps `outbound` between the calls for one pod.
pub(crate) fn install(settings: &Settings, alive: bool, outbound: &mut Outbound) -> io::Result<KernelFeatures> {
    routes::add(&settings.attachment.interfaces)?;
    if !settings.pod.strict || settings.queue.is_none() {
        *outbound = Outbound::default();
        return write_rules(settings, alive, &Connections::default());
    }
    let open = connections::list(outbound);
    let features = write_rules(settings, alive, &open)?;
    outbound.has_written_strict = true;
    // The pod may have accepted a connection between the list and the rules.
    match open.has_sockets.then(|| connections::list(outbound)) {
        Some(now) if open.is_incomplete || now.accepted != open.accepted => write_rules(settings, alive, &now),
        _ => Ok(features),
    }
}

fn write_rules(settings: &Settings, alive: bool, open: &Connections) -> io::Result<KernelFeatures> {
    let is_unsupported = |error: &io::Error| {
        matches!(error.raw_os_error(), Some(libc::EPROTONOSUPPORT | libc::EOPNOTSUPP | libc::ENOENT))
    };
    let mut rejection = io::ErrorKind::Unsupported.into();
    for log in [true, false] {
        for timeouts in [true, false] {
            let queue = settings.queue.filter(|_| log);
            let rules =
                Ruleset { settings, queue, has_timeouts: timeouts, records_callers: !settings.pod.strict, open };
            match commit_rules(rules, alive) {
                Err(error) if is_unsupported(&error) => rejection = error,
                committed => return committed.map(|()| KernelFeatures { log, timeouts }),
            }
        }
    }
    let needs = "nf_tables, nft_ct, nft_nat, nft_chain_nat, nft_tproxy and nft_reject_inet";
    Err(io::Error::new(
        rejection.kind(),
        format!("the kernel rejected the nftables rules; it needs {needs}: {rejection}"),
    ))
}

/// A pod is enrolled even if the kernel cannot record its callers.
fn commit_rules(rules: Ruleset<'_>, alive: bool) -> io::Result<()> {
    match commit(&rules.replace(alive)) {
        Err(_) if rules.records_callers => commit(&Ruleset { records_callers: false, ..rules }.replace(alive)),
        committed => committed,
    }
}

/// Reads how the pod with these addresses is attached, and prepares its interface for that.
///
/// # Errors
/// `Unsupported` if the mesh cannot carry the pod's traffic as the pod network would. The message gives the cause.
pub(crate) fn attach(addresses: &[IpAddr]) -> io::Result<Attachment> {
    let attachment = Attachment::read(addresses)?;
    attachment.check()?;
    if let Some(&interface) = attachment.interfaces.first().filter(|_| attachment.has_own_rules) {
        ingress::redirect_to(interface).map_err(|error| {
            io::Error::new(
                io::ErrorKind::Unsupported,
                format!(
                    "the pod has its own firewall, for which the kernel needs sch_ingress, cls_bpf and act_mirred \
                 ({error}); load them, or label the pod meshgate.dev/mesh=off"
                ),
            )
        })?;
    }
    Ok(attachment)
}

/// Removes the rules and the route. Succeeds if there are none.
///
/// # Errors
/// The kernel rejected a request.
pub fn remove() -> io::Result<()> {
    commit(&rules::remove())?;
    ingress::remove();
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
