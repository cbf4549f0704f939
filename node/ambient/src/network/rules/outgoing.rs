//! The chains for the packets that the pod and the peer's sockets send.

use std::ffi::CStr;

use super::{CAPTURE, Chain, REFUSE, Ruleset, egress, icmp, tcp, udp};
use crate::netlink::expression::{End, Rule};
use crate::netlink::nftables::Hook;
use crate::network::marks::{CAPTURED, DIVERT, FALLBACK, INBOUND, PASS, PLAIN, RELEASE};

pub(super) const OUTGOING: &CStr = c"outgoing";
const RELEASED: &CStr = c"released";
const PASSED: &CStr = c"passed";
const EXEMPT: &CStr = c"exempt";
const TO_NODE: &CStr = c"to_node";
const TO_MESH: &CStr = c"to_mesh";

pub(super) fn chains(set: &Ruleset<'_>) -> Vec<Chain> {
    // The peer's raw sockets can send any packet, so all but the expected ones are dropped.
    let only = |tcp: Vec<Rule>, udp: Vec<Rule>| [tcp, udp, vec![Rule::new().drop_packet()]].concat();
    vec![
        Chain::new(c"output", output(set)).hooked(c"route", Hook::Output, -150),
        Chain::new(OUTGOING, set.in_scope(End::Destination, |rule| rule.goto(CAPTURE))),
        Chain::new(CAPTURE, capture(set)),
        Chain::new(RELEASED, only(tcp::released(set), udp::released(set))),
        Chain::new(PASSED, only(tcp::passed(), udp::passed(set))),
        Chain::new(c"guard", guard(set)).hooked(c"filter", Hook::Postrouting, 0),
        Chain::new(EXEMPT, set.if_strict(exempt(set))),
        Chain::new(TO_NODE, set.if_strict(set.of_node(End::Destination).map(Rule::accept).collect())),
        Chain::new(TO_MESH, set.if_strict(set.in_scope(End::Destination, Rule::drop_packet))),
    ]
}

/// Marks the peer's connections, diverts the replies to them, and picks the packets that may be captured.
fn output(set: &Ruleset<'_>) -> Vec<Rule> {
    let mut rules = Vec::from_iter(egress::accept_allowed(set));
    rules.extend(tcp::extend_timeouts(set, Rule::new()));
    rules.extend(udp::watch_peer(set));
    rules.extend(egress::copy_relayed(set));
    rules.extend([
        Rule::new().mark(RELEASE).goto(RELEASED),
        Rule::new().mark(PASS).goto(PASSED),
        // Only on `lo`: with `tcp_fwmark_accept`, the server's socket inherits the mark.
        Rule::new().leaves_by_loopback().mark(INBOUND).set_ct_mark(INBOUND),
        Rule::new().leaves_by_loopback().mark(CAPTURED).set_ct_mark(CAPTURED),
        Rule::new().leaves_by_loopback().accept(),
        Rule::new().mark(PLAIN).set_ct_mark(PLAIN).accept(),
        Rule::new().ct_mark(INBOUND).set_mark(DIVERT).accept(),
    ]);
    rules.extend(tcp::decided(set));
    rules.extend(udp::decided(set));
    rules.extend(set.off_pod_network(End::Destination).map(Rule::accept));
    if set.is_strict() {
        rules.extend([Rule::new().jump(EXEMPT), tcp::mark_opened(), Rule::new().goto(set.own_scope())]);
    } else {
        rules.extend([tcp::first_syn(Rule::new()), udp::undecided()].map(|rule| rule.goto(set.own_scope())));
    }
    rules
}

fn capture(set: &Ruleset<'_>) -> Vec<Rule> {
    let mut rules = udp::capture(set);
    rules.push(tcp::capture(set));
    if set.is_strict() {
        rules.extend(tcp::hold_older(set, End::Destination));
        rules.push(Rule::new().goto(REFUSE));
    } else {
        rules.push(Rule::new().ct_mark_not(FALLBACK).set_ct_mark(FALLBACK).count());
    }
    rules
}

/// What a strict pod may send in plain text to any address.
fn exempt(set: &Ruleset<'_>) -> Vec<Rule> {
    let pod = &set.settings.pod;
    let mut rules = Vec::from(icmp().map(Rule::accept));
    rules.push(Rule::new().tcp_reset().ct_mark_not(CAPTURED).accept());
    rules.extend(pod.plain_tcp.iter().map(|&port| Rule::new().tcp_continuing().source_port(port).accept()));
    rules.extend(pod.probe_ports.iter().map(|&port| Rule::new().tcp_continuing().source_port(port).jump(TO_NODE)));
    rules.extend(udp::exempt_replies(set));
    rules
}

/// Sees where a packet really leaves, so that a missing route drops it.
fn guard(set: &Ruleset<'_>) -> Vec<Rule> {
    let mut rules = Vec::from_iter(egress::accept_allowed(set));
    rules.extend([Rule::new().leaves_by_loopback().accept(), Rule::new().mark(DIVERT).ct_mark(INBOUND).drop_packet()]);
    rules.extend(tcp::hold_syn(set));
    rules.extend(egress::guard(set));
    if set.is_strict() {
        rules.extend([
            Rule::new().mark(PLAIN).accept(),
            Rule::new().mark(PASS).udp().accept(),
            Rule::new().mark(DIVERT).drop_packet(),
            Rule::new().ct_mark(PLAIN).accept(),
        ]);
        rules.extend(set.off_pod_network(End::Destination).map(Rule::accept));
        rules.extend([Rule::new().jump(EXEMPT), Rule::new().goto(TO_MESH)]);
    }
    rules
}
