//! The rules that hold a SYN for the peer, and that carry out its verdict.

use std::ffi::CStr;
use std::time::Duration;

use super::{Chain, REFUSE, Ruleset, SAMPLE_INTERVAL, SAMPLED};
use crate::netlink::expression::{End, Rule};
use crate::netlink::nftables::{Batch, DestinationSets, Hook};
use crate::network::marks::{CAPTURED, DIVERT, ENDED, FALLBACK, GUEST, HELD, OPENED, OUTSIDE, PASS, PLAIN, RELEASE};
use crate::network::queue::REFUSED;
use crate::network::sockets::LISTENERS;
use crate::network::steering;

const TIMEOUTS: &CStr = c"half_closed";

/// How long conntrack remembers a silent, half-closed connection. kube-proxy sets the same on the node.
const HALF_CLOSED_TIMEOUT: Duration = Duration::from_secs(3600);

/// The destinations of the connections that are older than the rules.
const DIALLED: DestinationSets = DestinationSets::new(c"dialled4", c"dialled6", 2);

/// The remote ends of all such connections, inbound and outbound.
const OPEN: DestinationSets = DestinationSets::new(c"open4", c"open6", 6);

/// The clients of the older plain connections that the pod has accepted, or may have.
const ACCEPTED: DestinationSets = DestinationSets::new(c"accepted4", c"accepted6", 8);

pub(super) fn add_objects(set: &Ruleset<'_>, batch: &mut Batch) {
    DIALLED.replace(batch, &set.open.dialled);
    OPEN.replace(batch, &set.open.all);
    ACCEPTED.replace(batch, &set.open.accepted);
    if set.has_timeouts {
        batch.add_half_closed_timeout(TIMEOUTS, HALF_CLOSED_TIMEOUT);
    }
}

pub(super) fn chains(_: &Ruleset<'_>) -> Vec<Chain> {
    // The statement does nothing to a packet of the other family.
    let redirect = LISTENERS.map(|listener| Rule::new().tcp().ct_mark(CAPTURED).dnat(listener));
    let copy = Rule::new().mark(PASS).tcp_urgent_syn();
    let steer = LISTENERS.map(|like| copy.clone().dnat_to_payload(like.ip(), steering::ADDRESS, steering::PORT));
    let leave = vec![
        copy.clone().byte_at(steering::IS_FALLBACK, 1).set_ct_mark(FALLBACK),
        copy.set_mark(DIVERT),
        Rule::new().mark(PASS).tcp_opening().set_mark(PLAIN),
        Rule::new().mark(PASS).tcp_reset().set_mark(PLAIN),
    ];
    vec![
        // After the usual priority of -100, so that the pod's own NAT rules come first.
        Chain::new(c"redirect_tcp", [redirect, steer].concat()).hooked(c"nat", Hook::Output, -90),
        // The pod's own filters have allowed the original SYN, and would take this copy for root's. So they see it on
        // its way to `lo`, and the new mark then has it routed to its destination.
        Chain::new(c"leave", leave).hooked(c"route", Hook::Output, 200),
    ]
}

/// Holds a SYN once it has passed the pod's own filters, unless the pod's own NAT rules have taken it.
pub(super) fn hold_syn(set: &Ruleset<'_>) -> Option<Rule> {
    set.hold(Rule::new().ct_mark(HELD).ct_not_redirected())
}

/// Conntrack starts with the rules, and takes any segment of an older connection for its first.
pub(super) fn first_syn(matching: Rule) -> Rule {
    matching.ct_first_packet().tcp_opening()
}

pub(super) fn extend_timeouts(set: &Ruleset<'_>, matching: Rule) -> Option<Rule> {
    set.has_timeouts.then(|| first_syn(matching).set_ct_timeout(TIMEOUTS))
}

/// For outgoing segments of connections whose path is known.
pub(super) fn decided(set: &Ruleset<'_>) -> Vec<Rule> {
    // A new connection can meet the conntrack entry of one that was reset.
    let mut rules = Vec::from_iter(set.hold(Rule::new().ct_mark(CAPTURED).tcp_opening()));
    rules.push(Rule::new().ct_mark(CAPTURED).tcp().accept());
    // An address that has not responded may have become an enrolled pod's since the first SYN.
    rules.extend(set.hold(Rule::new().ct_mark(PLAIN).tcp_opening().ct_not_redirected()).filter(|_| set.is_strict()));
    rules.extend([PLAIN, HELD].map(|mark| Rule::new().ct_mark(mark).tcp().accept()));
    rules.extend(refuse_ended(set));
    rules
}

pub(super) fn capture(set: &Ruleset<'_>) -> Rule {
    first_syn(set.while_capturing()).set_ct_mark(if set.queue.is_some() { HELD } else { CAPTURED }).accept()
}

/// Asks the peer about a plain connection that the pod opened before it turned strict. `end` is the remote one.
pub(super) fn hold_older(set: &Ruleset<'_>, end: End) -> Vec<Rule> {
    let undecided = DIALLED.matching(end).map(|rule| rule.tcp_continuing().ct_mark_not(OUTSIDE));
    undecided.into_iter().filter_map(|rule| set.hold(rule)).collect()
}

/// Tells the peer of a plain connection that a permissive pod had before it was enrolled. That is repeated while the
/// connection is in use, because a report or its verdict can be lost.
pub(super) fn report_older(set: &Ruleset<'_>) -> Option<Rule> {
    Some(Rule::new().once_per_flow(SAMPLED.name, SAMPLE_INTERVAL).log(set.queue?))
}

/// Resets such a connection after the peer's verdict.
pub(super) fn refuse_ended(set: &Ruleset<'_>) -> Option<Rule> {
    (!set.is_strict()).then(|| Rule::new().ct_mark(ENDED).tcp_not_syn_or_reset().goto(REFUSE))
}

/// Tells the peer of a refused segment of an older connection. The rules reset its sender, and the peer its receiver.
pub(super) fn report_refused(set: &Ruleset<'_>) -> Vec<Rule> {
    let Some(group) = set.queue else { return Vec::new() };
    let older = if set.is_strict() {
        [End::Source, End::Destination].into_iter().flat_map(|end| OPEN.matching(end)).chain(unlisted(set)).collect()
    } else {
        vec![Rule::new().ct_mark(ENDED)]
    };
    older.into_iter().map(|rule| rule.tcp_not_syn_or_reset().log_with_prefix(group, REFUSED)).collect()
}

/// Tells the peer when a client closes a connection that has been silent since before the rules. Conntrack starts no entry
/// at a FIN and calls the segment invalid, so the pod's server would wait for ever.
pub(super) fn report_untracked(set: &Ruleset<'_>) -> Vec<Rule> {
    let Some(group) = set.queue else { return Vec::new() };
    let report = |rule: Rule| rule.ct_invalid().tcp_not_syn_or_reset().log_with_prefix(group, REFUSED);
    set.if_strict(ACCEPTED.matching(End::Source).map(report).into())
}

/// Keeps a new connection from being taken for an accepted one, even if it has the port of a listener.
pub(super) fn mark_opened() -> Rule {
    first_syn(Rule::new().ct_mark(0)).set_ct_mark(OPENED)
}

/// Ends the plain connections that a pod accepted before it turned strict.
pub(super) fn refuse_accepted() -> [Rule; 2] {
    ACCEPTED.matching(End::Source).map(|rule| rule.ct_mark_not(OPENED).goto(REFUSE))
}

/// Lets the reset of an older connection into a strict pod.
pub(super) fn accept_resets(set: &Ruleset<'_>) -> impl Iterator<Item = Rule> {
    let untracked = set.open.is_incomplete.then(|| Rule::new().ct_invalid());
    OPEN.matching(End::Source).into_iter().chain(untracked).chain(unlisted(set)).map(|rule| rule.tcp_reset().accept())
}

/// Matches the plain connections that a pod has accepted after its sockets were listed. Any host can send a matching
/// segment, so the rules exist only until the list is complete.
fn unlisted(set: &Ruleset<'_>) -> impl Iterator<Item = Rule> {
    let rules = [Rule::new().ct_mark(0), Rule::new().ct_mark(OUTSIDE)];
    rules.into_iter().filter(|_| set.open.is_incomplete)
}

/// What the peer may send to take a connection, or to end it.
pub(super) fn released(set: &Ruleset<'_>) -> Vec<Rule> {
    let looped = Rule::new().leaves_by_loopback();
    let take = |rule: Rule| first_syn(rule.leaves_by_loopback()).set_ct_mark(CAPTURED).accept();
    let mut rules = Vec::from_iter(set.with_own_source().map(take));
    rules.extend([
        first_syn(looped.clone()).set_ct_mark(GUEST).accept(),
        looped.clone().tcp_opening().ct_mark(CAPTURED).accept(),
        looped.clone().tcp_opening().ct_mark(GUEST).accept(),
        looped.clone().tcp_reset().accept(),
        looped.tcp_continuing().set_ct_mark(if set.is_strict() { OUTSIDE } else { ENDED }).accept(),
    ]);
    rules.extend(set.off_pod_network(End::Destination).map(|rule| rule.tcp_reset().accept()));
    rules
}

/// What the peer may send to leave a connection to the pod network.
pub(super) fn passed() -> Vec<Rule> {
    let older = [End::Source, End::Destination].into_iter().flat_map(|end| DIALLED.matching(end));
    let undecided = older.map(Rule::tcp_continuing).chain([first_syn(Rule::new())]);
    let mut rules = vec![Rule::new().leaves_by_loopback().tcp_reset().accept()];
    rules.extend(undecided.map(|rule| rule.leaves_by_loopback().set_ct_mark(PLAIN).accept()));
    rules.extend([PLAIN, FALLBACK].map(|mark| Rule::new().leaves_by_loopback().tcp_opening().ct_mark(mark).accept()));
    rules
}

/// Steering, and a verdict on an older connection, are only for conntrack.
pub(super) fn discard_verdicts() -> Vec<Rule> {
    vec![
        Rule::new().mark(PASS).drop_packet(),
        Rule::new().mark(DIVERT).tcp_urgent_syn().drop_packet(),
        Rule::new().mark(RELEASE).tcp_not_syn_or_reset().drop_packet(),
    ]
}
