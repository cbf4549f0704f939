//! The chains for the packets that arrive in the pod.

use std::ffi::CStr;

use super::{Chain, REFUSE, Ruleset, egress, guests, icmp, tcp, udp};
use crate::netlink::expression::{End, Rule};
use crate::netlink::nftables::Hook;
use crate::network::marks::{ENTER, INBOUND, OUTSIDE, PLAIN};

const FROM_NODE: &CStr = c"from_node";
const FROM_MESH: &CStr = c"from_mesh";
const UNEXPECTED: &CStr = c"unexpected";

pub(super) fn chains(set: &Ruleset<'_>) -> Vec<Chain> {
    let prerouting = [
        tcp::discard_verdicts(),
        udp::discard_verdicts(set),
        egress::copy_arriving(set),
        Vec::from_iter(egress::accept_allowed(set)),
        guests::deliver(set),
        udp::deliver(),
    ]
    .concat();
    let unexpected = if set.is_strict() {
        [tcp::hold_older(set, End::Source), vec![Rule::new().goto(REFUSE)]].concat()
    } else {
        Vec::from_iter(tcp::report_older(set))
    };
    vec![
        // It keeps the name that it has in 0.2.0, because a chain is never replaced.
        Chain::new(c"deliver_udp", prerouting).hooked(c"filter", Hook::Prerouting, -150),
        Chain::new(c"input", input(set)).hooked(c"filter", Hook::Input, 0),
        Chain::new(FROM_NODE, set.if_strict(set.of_node(End::Source).map(Rule::accept).collect())),
        Chain::new(FROM_MESH, set.in_scope(End::Source, |rule| rule.goto(UNEXPECTED))),
        Chain::new(UNEXPECTED, unexpected),
    ]
}

fn input(set: &Ruleset<'_>) -> Vec<Rule> {
    let mut rules = Vec::from_iter(egress::accept_allowed(set));
    rules.extend([Rule::new().arrives_on_loopback().accept(), Rule::new().mark(ENTER).accept()]);
    rules.extend(set.off_pod_network(End::Source).map(Rule::accept));
    if set.is_strict() {
        rules.extend(strict_input(set));
    } else {
        // A permissive pod accepts new traffic, and records what came from the pod network.
        rules.extend([tcp::first_syn(Rule::new()).set_ct_mark(OUTSIDE), udp::mark_outside()]);
        rules.extend(tcp::refuse_ended(set));
        rules.push(Rule::new().ct_mark(0).tcp_not_syn_or_reset().goto(FROM_MESH));
    }
    rules
}

fn strict_input(set: &Ruleset<'_>) -> Vec<Rule> {
    let pod = &set.settings.pod;
    let mut rules = Vec::from(icmp().map(Rule::accept));
    rules.extend(udp::accepted(set));
    // A packet that imitates a meshed connection gets no reset, which would be diverted to the peer's socket.
    rules.push(Rule::new().ct_mark(INBOUND).drop_packet());
    rules.extend(tcp::accept_resets(set));
    rules.extend(pod.plain_tcp.iter().map(|&port| Rule::new().tcp().destination_port(port).accept()));
    rules.extend(pod.probe_ports.iter().map(|&port| Rule::new().tcp().destination_port(port).jump(FROM_NODE)));
    // TCP is not judged by its direction, which conntrack guesses for a connection that is older than the rules.
    rules.extend([
        Rule::new().tcp_opening().goto(REFUSE),
        Rule::new().ct_mark(PLAIN).tcp().accept(),
        Rule::new().ct_mark(PLAIN).ct_reply().accept(),
        Rule::new().jump(FROM_MESH),
        Rule::new().udp().ct_reply().accept(),
        Rule::new().tcp().ct_mark(OUTSIDE).goto(REFUSE),
    ]);
    rules.extend(tcp::refuse_accepted());
    rules.extend([Rule::new().tcp().accept(), Rule::new().drop_packet()]);
    rules
}
