//! Encodes a pod's rules as nftables transactions, without I/O.

use std::ffi::CStr;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::marks::{CAPTURED, DIVERT, FALLBACK, INBOUND, OUTSIDE, PLAIN};
use super::sockets::LISTENERS;
use crate::netlink::expression::Rule;
use crate::netlink::nftables::{Batch, Hook, Set, transaction};

/// The table in a pod. Its name differs from those on the node.
pub(super) const TABLE: &CStr = c"meshgate_pod";

/// The chains that other chains jump to.
pub(super) const CAPTURE: &CStr = c"capture";
const OUTGOING: &CStr = c"outgoing";
const EXEMPT: &CStr = c"exempt";
const FROM_NODE: &CStr = c"from_node";
const TO_NODE: &CStr = c"to_node";
const FROM_MESH: &CStr = c"from_mesh";
const TO_MESH: &CStr = c"to_mesh";
const REFUSE: &CStr = c"refuse";

/// Holds both address families while a permissive pod captures.
const ALIVE: Set = Set::expiring_families(c"alive", 1);

/// How long a permissive pod captures without a renewal.
const LIFETIME: Duration = Duration::from_secs(10);

/// The prefix length that matches a single address of either family.
const HOST: u8 = 128;

/// The settings of one pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodRules {
    /// Whether the pod refuses plain traffic and never falls back to it.
    pub strict: bool,
    /// TCP ports on which a strict pod accepts plain connections from anywhere.
    pub plain_tcp: Vec<u16>,
    /// The same for UDP.
    pub plain_udp: Vec<u16>,
    /// TCP ports on which a strict pod accepts plain connections from its node.
    pub probe_ports: Vec<u16>,
}

/// The settings that all pods of a node share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRules {
    /// The destinations that are captured, as networks and prefix lengths.
    pub ranges: Vec<(IpAddr, u8)>,
    /// Addresses in `ranges` that are not captured.
    pub bypass: Vec<IpAddr>,
    /// The addresses that the kubelet's probes may come from.
    pub node_addresses: Vec<IpAddr>,
}

/// Encodes a transaction that creates the table or replaces its rules.
///
/// Both modes have the same chains, and an update keeps them. The kernel switches rules atomically but not hooks: if
/// the chains were replaced, a packet could pass the new one before the commit and the old one after it, both empty.
pub(super) fn replace(pod: &PodRules, node: &NodeRules, alive: bool) -> Vec<u8> {
    let strict = |rules: Vec<Rule>| if pod.strict { rules } else { Vec::new() };
    let accept_each = |addresses: &[IpAddr], end: fn(Rule, (IpAddr, u8)) -> Rule| {
        Vec::from_iter(addresses.iter().map(|&address| end(Rule::new(), (address, HOST)).accept()))
    };
    // Each chain comes after those that it jumps to.
    let regular = [
        (CAPTURE, if pod.strict { capture_always() } else { capture_while_alive() }),
        (OUTGOING, in_scope(node, Rule::destination, |rule| rule.goto(CAPTURE))),
        (FROM_NODE, strict(accept_each(&node.node_addresses, Rule::source))),
        (TO_NODE, strict(accept_each(&node.node_addresses, Rule::destination))),
        (EXEMPT, strict(exempt(pod))),
        (REFUSE, strict(refuse())),
        (FROM_MESH, strict(in_scope(node, Rule::source, |rule| rule.goto(REFUSE)))),
        (TO_MESH, strict(in_scope(node, Rule::destination, Rule::drop_packet))),
    ];
    let base = [
        (c"output", c"route", Hook::Output, -150, output(pod)),
        // After the usual priority of -100, so that the pod's own NAT rules come first.
        (c"redirect_tcp", c"nat", Hook::Output, -90, redirect_tcp()),
        (c"deliver_udp", c"filter", Hook::Prerouting, -150, deliver_udp()),
        (c"input", c"filter", Hook::Input, 0, if pod.strict { strict_input(pod) } else { permissive_input() }),
        (c"guard", c"filter", Hook::Postrouting, 0, guard(pod)),
    ];
    transaction(TABLE, |batch| {
        batch.add_table();
        batch.flush_rules();
        batch.add_set(&ALIVE);
        for (name, rules) in regular {
            batch.add_chain(name);
            rules.into_iter().for_each(|rule| batch.add_rule(name, rule));
        }
        for (name, kind, hook, priority, rules) in base {
            batch.add_base_chain(name, kind, hook, priority);
            rules.into_iter().for_each(|rule| batch.add_rule(name, rule));
        }
        fill_alive(batch, alive);
    })
}

/// Encodes a transaction that renews or ends a permissive pod's capture.
pub(super) fn set_alive(alive: bool) -> Vec<u8> {
    transaction(TABLE, |batch| fill_alive(batch, alive))
}

/// Encodes a transaction that deletes the table, if there is one.
pub(super) fn remove() -> Vec<u8> {
    transaction(TABLE, Batch::delete_table)
}

fn fill_alive(batch: &mut Batch, alive: bool) {
    batch.flush_set(&ALIVE);
    if alive {
        batch.add_families(&ALIVE, LISTENERS.map(|listener| listener.ip()), LIFETIME.as_millis() as u64);
    }
}

/// Applies `verdict` to the packets that have one `end` in the ranges, and returns for all others.
fn in_scope(node: &NodeRules, end: fn(Rule, (IpAddr, u8)) -> Rule, verdict: fn(Rule) -> Rule) -> Vec<Rule> {
    let bypass = node.bypass.iter().map(|&address| end(Rule::new(), (address, HOST)).leave_chain());
    bypass.chain(node.ranges.iter().map(|&range| verdict(end(Rule::new(), range)))).collect()
}

/// Marks the peer's connections, diverts the replies to them, and picks the packets that may be captured.
fn output(pod: &PodRules) -> Vec<Rule> {
    let mut rules = vec![
        // Only on `lo`: with `tcp_fwmark_accept`, the server's socket inherits the mark.
        Rule::new().leaves_by_loopback().mark(INBOUND).set_ct_mark(INBOUND),
        Rule::new().leaves_by_loopback().mark(CAPTURED).set_ct_mark(CAPTURED),
        Rule::new().leaves_by_loopback().accept(),
        Rule::new().mark(PLAIN).set_ct_mark(PLAIN).accept(),
        Rule::new().ct_mark(INBOUND).set_mark(DIVERT).accept(),
        // An ICMP error quotes the datagram that caused it.
        Rule::new().ct_mark(CAPTURED).ct_related().protocol(libc::IPPROTO_ICMP).set_mark(DIVERT).accept(),
        Rule::new().ct_mark(CAPTURED).ct_related().protocol(libc::IPPROTO_ICMPV6).set_mark(DIVERT).accept(),
        Rule::new().tcp().ct_mark(CAPTURED).accept(),
    ];
    rules.extend(if pod.strict {
        vec![Rule::new().jump(EXEMPT), Rule::new().goto(OUTGOING)]
    } else {
        vec![
            Rule::new().tcp_opening().ct_first_packet().goto(OUTGOING),
            Rule::new().udp().ct_mark_not(OUTSIDE).goto(OUTGOING),
        ]
    });
    rules
}

fn capture_while_alive() -> Vec<Rule> {
    vec![
        Rule::new().family_in(ALIVE.name).udp().set_mark(DIVERT),
        Rule::new().family_in(ALIVE.name).set_ct_mark(CAPTURED).accept(),
        Rule::new().ct_mark_not(FALLBACK).set_ct_mark(FALLBACK).count(),
    ]
}

/// A TCP segment that opens no connection belongs to a plain one from before the pod turned strict.
fn capture_always() -> Vec<Rule> {
    let mut rules = vec![
        Rule::new().udp().set_ct_mark(CAPTURED).set_mark(DIVERT).accept(),
        Rule::new().tcp_opening().ct_first_packet().set_ct_mark(CAPTURED).accept(),
    ];
    rules.extend(refuse());
    rules
}

/// An invalid segment may be a late one of a healthy connection, which a reset would end.
fn refuse() -> Vec<Rule> {
    vec![Rule::new().ct_invalid().drop_packet(), Rule::new().tcp().reject_with_reset(), Rule::new().drop_packet()]
}

fn redirect_tcp() -> Vec<Rule> {
    // The statement does nothing to a packet of the other family.
    LISTENERS.map(|listener| Rule::new().tcp().ct_mark(CAPTURED).dnat(listener)).into()
}

/// Hands a diverted datagram to its flow's socket, or else to the listener.
fn deliver_udp() -> Vec<Rule> {
    let diverted = Rule::new().mark(DIVERT).udp();
    let mut rules = Vec::from(LISTENERS.map(|listener| diverted.clone().tproxy(listener).accept()));
    // Without a listener it would reach a server of the pod itself that has the same port.
    rules.push(diverted.drop_packet());
    rules
}

/// Filters nothing, and records what came from the pod network.
fn permissive_input() -> Vec<Rule> {
    vec![
        Rule::new().arrives_on_loopback().accept(),
        Rule::new().tcp_opening().ct_first_packet().set_ct_mark(OUTSIDE),
        Rule::new().udp().ct_mark_not(PLAIN).ct_mark_not(FALLBACK).set_ct_mark(OUTSIDE),
    ]
}

fn strict_input(pod: &PodRules) -> Vec<Rule> {
    let mut rules = vec![Rule::new().arrives_on_loopback().accept()];
    rules.extend(icmp());
    let udp = |&port: &u16| Rule::new().udp().destination_port(port).set_ct_mark(OUTSIDE).accept();
    rules.extend(pod.plain_udp.iter().map(udp));
    // A packet that imitates a meshed connection gets no reset, which would be diverted to the peer's socket.
    rules.push(Rule::new().ct_mark(INBOUND).drop_packet());
    rules.extend(pod.plain_tcp.iter().map(|&port| Rule::new().tcp().destination_port(port).accept()));
    rules.extend(pod.probe_ports.iter().map(|&port| Rule::new().tcp().destination_port(port).jump(FROM_NODE)));
    rules.extend([
        Rule::new().tcp_opening().goto(REFUSE),
        Rule::new().ct_mark(PLAIN).ct_reply().accept(),
        Rule::new().jump(FROM_MESH),
        Rule::new().udp().ct_reply().accept(),
        // Not by direction: conntrack guesses it for a connection that is older than the rules.
        Rule::new().tcp().ct_mark(OUTSIDE).goto(REFUSE),
        Rule::new().tcp().accept(),
        Rule::new().drop_packet(),
    ]);
    rules
}

fn icmp() -> [Rule; 2] {
    [libc::IPPROTO_ICMP, libc::IPPROTO_ICMPV6].map(|protocol| Rule::new().protocol(protocol).accept())
}

/// What a strict pod may send in plain text to any address.
fn exempt(pod: &PodRules) -> Vec<Rule> {
    let mut rules = Vec::from(icmp());
    rules.push(Rule::new().tcp_reset().ct_mark_not(CAPTURED).accept());
    rules.extend(pod.plain_tcp.iter().map(|&port| Rule::new().tcp_continuing().source_port(port).accept()));
    rules.extend(pod.probe_ports.iter().map(|&port| Rule::new().tcp_continuing().source_port(port).jump(TO_NODE)));
    rules.extend(pod.plain_udp.iter().map(|&port| Rule::new().udp().source_port(port).ct_mark(OUTSIDE).accept()));
    rules
}

/// Sees where a packet really leaves, so that a missing route drops it.
fn guard(pod: &PodRules) -> Vec<Rule> {
    let mut rules = vec![Rule::new().leaves_by_loopback().accept(), Rule::new().ct_mark(INBOUND).drop_packet()];
    if pod.strict {
        rules.extend([
            Rule::new().mark(PLAIN).accept(),
            Rule::new().mark(DIVERT).drop_packet(),
            Rule::new().jump(EXEMPT),
            Rule::new().goto(TO_MESH),
        ]);
    }
    rules
}
