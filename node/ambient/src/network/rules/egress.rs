//! The rules for a pod that an EgressPolicy selects. docs/design/egress.md gives their reasons.

use std::ffi::CStr;
use std::net::SocketAddr;

use meshgate_core::table::EgressMode;

use super::guests::{FROM_GUEST, HOLD_GUEST};
use super::outgoing::OUTGOING;
use super::{CAPTURE, Chain, HOST, REFUSE, Ruleset, icmp};
use crate::netlink::LO;
use crate::netlink::expression::{End, Rule};
use crate::network::marks::{CAPTURED, PLAIN};
use crate::network::queue::{DNS_RESPONSE, GROUPS};

const OWN_EGRESS: &CStr = c"own_egress";
const GUEST_EGRESS: &CStr = c"guest_egress";
const CLUSTER_SERVERS: &CStr = c"cluster_servers";
const OTHER_PROTOCOLS: &CStr = c"other_protocols";
const COPY_DNS: &CStr = c"copy_dns";
const TO_QUEUES: &CStr = c"to_queues";

/// A helper takes the first free NFLOG group, so the queues that peers still hold of earlier helpers are among this many.
const RECENT_QUEUES: usize = 4;

/// Where a DNS message's number of answers begins, counted from the start of its UDP header.
const ANSWER_COUNT: u32 = 14;

/// The ICMPv6 types of neighbor discovery and of multicast listener reports, without which IPv6 does not work.
const LINK_MAINTENANCE: [u8; 6] = [131, 132, 133, 135, 136, 143];

pub(super) fn chains(set: &Ruleset<'_>) -> Vec<Chain> {
    let Some(egress) = &set.settings.egress else { return Vec::new() };
    let servers = &egress.servers;
    let to_dns = servers.dns.iter().flat_map(|server| on_port(End::Destination, *server));
    let to_api = servers.api.iter().flat_map(|server| on_port(End::Destination, *server));
    let from_dns = servers.dns.iter().flat_map(|server| on_port(End::Source, *server));
    let own = [Rule::new().tcp_opening(), Rule::new().udp()].map(|rule| rule.goto(CAPTURE));
    vec![
        // The mesh's own scope comes first, because the cluster's DNS may be enrolled.
        Chain::new(OWN_EGRESS, [[OUTGOING, CLUSTER_SERVERS].map(|chain| Rule::new().jump(chain)), own].concat()),
        Chain::new(GUEST_EGRESS, guest_egress(egress.mode)),
        Chain::new(CLUSTER_SERVERS, to_dns.chain(to_api).map(Rule::accept).collect()),
        Chain::new(OTHER_PROTOCOLS, other_protocols(set)),
        Chain::new(COPY_DNS, from_dns.map(|rule| rule.goto(TO_QUEUES)).collect()),
        Chain::new(TO_QUEUES, to_queues(set)),
    ]
}

/// A guest can send any segment, so while a policy is enforced, only those of a known connection pass without a verdict.
fn guest_egress(mode: EgressMode) -> Vec<Rule> {
    let mut rules = vec![Rule::new().jump(FROM_GUEST), Rule::new().jump(CLUSTER_SERVERS)];
    if mode == EgressMode::Enforce {
        let unknown = [Rule::new().tcp_continuing().ct_first_packet(), Rule::new().tcp().ct_invalid()];
        rules.extend(unknown.map(|rule| rule.goto(REFUSE)));
    }
    rules.push(Rule::new().goto(HOLD_GUEST));
    rules
}

impl Ruleset<'_> {
    /// The chain that picks the pod's packets for capture.
    pub(super) fn own_scope(&self) -> &'static CStr {
        if self.settings.egress.is_some() { OWN_EGRESS } else { OUTGOING }
    }

    /// The chain that picks the guests' packets for capture.
    pub(super) fn guest_scope(&self) -> &'static CStr {
        if self.settings.egress.is_some() { GUEST_EGRESS } else { FROM_GUEST }
    }
}

/// Matches TCP and UDP whose `end` is a server's port.
fn on_port(end: End, server: SocketAddr) -> [Rule; 2] {
    let at_address = Rule::new().address(end, (server.ip(), HOST));
    [at_address.clone().tcp(), at_address.udp()].map(|rule| rule.port_in(end, &(server.port()..=server.port())))
}

/// Spares the segments of a connection that the peer has allowed the rest of a chain, which would accept them too.
pub(super) fn accept_allowed(set: &Ruleset<'_>) -> Option<Rule> {
    let applies = set.settings.egress.is_some() && set.is_strict();
    applies.then(|| Rule::new().ct_mark(PLAIN).mark(0).tcp_not_syn_or_reset().accept())
}

/// Drops what the peer cannot check, while a policy is enforced.
pub(super) fn guard(set: &Ruleset<'_>) -> Option<Rule> {
    set.settings.egress.as_ref().filter(|it| it.mode == EgressMode::Enforce).map(|_| Rule::new().jump(OTHER_PROTOCOLS))
}

/// The rules do not know which addresses are pods', so this holds for all destinations.
fn other_protocols(set: &Ruleset<'_>) -> Vec<Rule> {
    let mut allowed = vec![Rule::new().tcp(), Rule::new().udp()];
    allowed.extend(set.off_pod_network(End::Destination));
    allowed.extend(icmp().into_iter().flat_map(|icmp| [icmp.clone().ct_related(), icmp.ct_reply()]));
    allowed.extend(LINK_MAINTENANCE.map(|kind| Rule::new().protocol(libc::IPPROTO_ICMPV6).byte_at(0, kind)));
    allowed.into_iter().map(Rule::leave_chain).chain([Rule::new().drop_packet()]).collect()
}

/// Copies a packet also to the queues of earlier helpers, because this one may exit before a peer has got its queue.
fn to_queues(set: &Ruleset<'_>) -> Vec<Rule> {
    let Some(own) = set.queue else { return Vec::new() };
    let earlier = GROUPS.take(RECENT_QUEUES).filter(|group| *group != own);
    let copies = earlier.chain([own]).map(|group| Rule::new().log_with_prefix(group, DNS_RESPONSE));
    // Search domains cause several such responses for each useful one, which would fill the queue while no peer runs.
    let without_answers = Rule::new().udp().byte_at(ANSWER_COUNT, 0).byte_at(ANSWER_COUNT + 1, 0);
    [without_answers.leave_chain()].into_iter().chain(copies).collect()
}

/// Copies the DNS responses that arrive. A program in the pod can send any source address to `lo` over IPv6, and a guest
/// can send any, so only the pod network and the peer's own connections count.
pub(super) fn copy_arriving(set: &Ruleset<'_>) -> Vec<Rule> {
    let Some(egress) = &set.settings.egress else { return Vec::new() };
    let interfaces = &set.settings.attachment.interfaces;
    let mut ways = Vec::from_iter(interfaces.iter().map(|&index| Rule::new().arrives_on(index)));
    ways.extend(interfaces.is_empty().then(|| Rule::new().interface_not(End::Source, LO)));
    ways.push(Rule::new().arrives_on_loopback().tcp().ct_mark(CAPTURED));
    let mut ports = Vec::from_iter(egress.servers.dns.iter().map(SocketAddr::port));
    ports.sort_unstable();
    ports.dedup();
    // The port comes first, so that other traffic costs one comparison.
    let from_port = |port: u16| [Rule::new().tcp(), Rule::new().udp()].map(|protocol| protocol.source_port(port));
    let replies = ports.into_iter().flat_map(from_port).map(Rule::ct_reply);
    replies.flat_map(|reply| ways.iter().map(move |way| reply.clone().and(way.clone()).jump(COPY_DNS))).collect()
}

/// Copies the UDP responses of an enrolled DNS server, which the peer sends to the pod or its guest.
pub(super) fn copy_relayed(set: &Ruleset<'_>) -> Option<Rule> {
    set.settings.egress.as_ref().map(|_| Rule::new().mark(CAPTURED).udp().jump(COPY_DNS))
}
