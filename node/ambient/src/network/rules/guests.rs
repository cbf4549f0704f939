//! The rules for a pod that forwards packets to and from guests, such as containers or a virtual machine inside it.

use std::ffi::CStr;
use std::net::SocketAddr;

use super::{Chain, HOST, REFUSE, Ruleset, icmp, tcp, to_listener, udp};
use crate::netlink::LO;
use crate::netlink::expression::{End, Rule};
use crate::netlink::nftables::Hook;
use crate::network::marks::{DIVERT, ENTER, GUEST, INBOUND, PASS, PLAIN};
use crate::network::sockets::LISTENERS;

pub(super) const FROM_GUEST: &CStr = c"from_guest";
pub(super) const HOLD_GUEST: &CStr = c"hold_guest";

pub(super) fn chains(set: &Ruleset<'_>) -> Vec<Chain> {
    let mut hold = udp::hold_guest(set);
    hold.extend(set.hold(tcp::first_syn(set.while_capturing())));
    let unmasqueraded = LISTENERS.map(|listener| Rule::new().ct_mark(GUEST).keep_source(listener.ip()));
    let mut chains = vec![
        // After the pod's own filters, so that a guest which they confine stays confined.
        Chain::new(c"forward", forward(set)).hooked(c"filter", Hook::Forward, 100),
        Chain::new(FROM_GUEST, from_guest(set)),
        Chain::new(HOLD_GUEST, hold),
        // Before the pod's own NAT rules, which would masquerade a released packet on `lo`.
        Chain::new(c"keep_guest", unmasqueraded.into()).hooked(c"nat", Hook::Postrouting, 90),
        // After them, in case they match the guest's interface, which the peer's copy of a packet has not come from.
        Chain::new(c"hide_guest", hide(set)).hooked(c"nat", Hook::Postrouting, 200),
    ];
    if set.settings.attachment.has_own_rules {
        chains.push(Chain::new(c"enter", enter(set)).hooked(c"filter", Hook::Output, -300));
    }
    chains
}

/// Gives the pod's address to what the peer passes on for a guest.
fn hide(set: &Ruleset<'_>) -> Vec<Rule> {
    let mut rules = Vec::from_iter(set.with_own_source().map(Rule::accept));
    rules.extend(set.off_pod_network(End::Destination).map(Rule::accept));
    for &address in &set.settings.attachment.addresses {
        rules.extend([PLAIN, PASS].map(|mark| Rule::new().mark(mark).snat(address)));
    }
    rules
}

fn forward(set: &Ruleset<'_>) -> Vec<Rule> {
    let mut rules = vec![Rule::new().mark(ENTER).accept()];
    rules.extend(set.off_pod_network(End::Source).map(|rule| rule.goto(set.guest_scope())));
    rules.extend(set.if_strict(from_pod_network(set)));
    rules
}

/// Like the input of a strict pod, for the port that the client dialled.
fn from_pod_network(set: &Ruleset<'_>) -> Vec<Rule> {
    let pod = &set.settings.pod;
    let mut exempt = Vec::from_iter(pod.plain_tcp.iter().map(|&port| Rule::new().tcp().dialled_port(port)));
    exempt.extend(pod.plain_udp.iter().map(|&port| Rule::new().udp().dialled_port(port)));
    for &port in &pod.probe_ports {
        exempt.extend(set.of_node(End::Source).map(|rule| rule.tcp().dialled_port(port)));
    }
    let mut rules = Vec::from(icmp().map(Rule::accept));
    rules.extend([INBOUND, GUEST].map(|mark| Rule::new().ct_mark(mark).drop_packet()));
    rules.push(Rule::new().ct_reply().accept());
    // The mark lets the guest's replies out. What goes back to the pod network must not have it.
    let to_guest = |rule: Rule| Some(rule.and(set.off_pod_network(End::Destination)?).set_ct_mark(PLAIN));
    rules.extend(exempt.iter().cloned().filter_map(to_guest));
    rules.extend(exempt.into_iter().map(Rule::accept));
    rules.push(Rule::new().goto(REFUSE));
    rules
}

fn from_guest(set: &Ruleset<'_>) -> Vec<Rule> {
    let mut rules = Vec::from_iter(set.off_pod_network(End::Destination).map(Rule::accept));
    // The peer would respond from another address than the guest has dialled.
    rules.push(Rule::new().ct_redirected().accept());
    rules.extend(set.in_scope(End::Destination, |rule| rule.goto(HOLD_GUEST)));
    rules
}

/// Picks the peer's packets to the pod's servers. Conntrack must first see them when they arrive, or NAT skips them.
fn enter(set: &Ruleset<'_>) -> Vec<Rule> {
    // The kernel would drop a packet that arrives with the pod's own address.
    let mut rules = Vec::from_iter(set.with_own_source().map(Rule::accept));
    rules.extend(LISTENERS.map(|listener| Rule::new().destination((listener.ip(), HOST)).accept()));
    rules.push(Rule::new().mark(INBOUND).leaves_by_loopback().notrack().set_mark(ENTER));
    rules
}

/// Leads the packets of guests to the peer's sockets.
pub(super) fn deliver(set: &Ruleset<'_>) -> Vec<Rule> {
    let mut rules = Vec::new();
    if set.settings.attachment.has_own_rules {
        rules.extend(tcp::extend_timeouts(set, Rule::new().mark(ENTER)));
        rules.push(Rule::new().mark(ENTER).set_ct_mark(INBOUND).accept());
        let reply = Rule::new().ct_mark(INBOUND).ct_redirected().ct_reply();
        if set.queue.is_some() {
            rules.extend(to_listener(&reply.clone().udp().set_mark(DIVERT)));
        }
        rules.push(reply.set_mark(DIVERT).accept());
    }
    if let Some(inside) = set.off_pod_network(End::Source) {
        // A SYN that reuses a port is not forwarded if it meets the earlier connection's conntrack entry, or the peer's
        // socket in TIME_WAIT. TPROXY to a closed port matches only if there is such a socket.
        let syn = inside.clone().interface_not(End::Source, LO).tcp_opening();
        rules.extend(set.hold(syn.clone().ct_mark(GUEST)));
        for listener in LISTENERS {
            rules.extend(set.hold(syn.clone().tproxy(SocketAddr::new(listener.ip(), 1))));
        }
        let from_guest = Rule::new().ct_mark(GUEST).and(inside);
        rules.push(from_guest.clone().set_mark(DIVERT));
        rules.extend(to_listener(&from_guest.tcp()));
    }
    rules
}
