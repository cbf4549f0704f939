//! Encodes a pod's rules as nftables transactions, without I/O.

pub(super) mod callers;
mod egress;
mod guests;
mod incoming;
mod outgoing;
mod scope;
mod tcp;
mod udp;

use std::ffi::CStr;
use std::time::Duration;

use super::connections::Connections;
use super::settings::Settings;
use super::sockets::LISTENERS;
use crate::netlink::expression::Rule;
use crate::netlink::nftables::{Batch, Hook, Set, transaction};

/// The table in a pod. Its name differs from those on the node.
pub(super) const TABLE: &CStr = c"meshgate_pod";

/// The chain that counts fallbacks.
pub(super) const CAPTURE: &CStr = c"capture";

/// The chain that ends plain traffic.
const REFUSE: &CStr = c"refuse";

/// Holds both address families while a permissive pod captures.
const ALIVE: Set = Set::expiring_families(c"alive", 1);

/// How long a permissive pod captures without a renewal.
const LIFETIME: Duration = Duration::from_secs(10);

/// How often the peer gets a copy of a packet of a plain flow or connection.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The flows that were sampled within the interval. The kernel limits such a set to 65,535 elements.
const SAMPLED: Set = Set::recent_flows(c"sampled", 4);

/// The prefix length that matches a single address of either family.
const HOST: u8 = 128;

/// The rules of one pod.
#[derive(Clone, Copy)]
pub(super) struct Ruleset<'s> {
    pub settings: &'s Settings,
    /// The NFLOG group of the settings, if the kernel can log to it.
    pub queue: Option<u16>,
    /// Whether the kernel can give a connection conntrack timeouts of its own.
    pub has_timeouts: bool,
    /// Whether plain-text callers are recorded.
    pub records_callers: bool,
    /// The TCP connections that a strict pod has open.
    pub open: &'s Connections,
}

struct Chain {
    name: &'static CStr,
    base: Option<Base>,
    rules: Vec<Rule>,
}

/// Where a base chain is called.
struct Base {
    kind: &'static CStr,
    hook: Hook,
    priority: i32,
}

impl Chain {
    fn new(name: &'static CStr, rules: Vec<Rule>) -> Chain {
        Chain { name, base: None, rules }
    }

    fn hooked(self, kind: &'static CStr, hook: Hook, priority: i32) -> Chain {
        Chain { base: Some(Base { kind, hook, priority }), ..self }
    }
}

impl Ruleset<'_> {
    /// Encodes a transaction that creates the table or replaces its rules.
    ///
    /// An update deletes no chain. The kernel switches rules atomically but not hooks: if the chains were replaced, a
    /// packet could pass the new one before the commit and the old one after it, both empty.
    pub(super) fn replace(&self, alive: bool) -> Vec<u8> {
        let mut chains = vec![Chain::new(REFUSE, refuse(self))];
        for part in [
            outgoing::chains,
            incoming::chains,
            tcp::chains,
            udp::chains,
            guests::chains,
            callers::chains,
            egress::chains,
        ] {
            chains.extend(part(self));
        }
        transaction(TABLE, |batch| {
            batch.add_table();
            batch.flush_rules();
            batch.add_set(&ALIVE);
            if self.queue.is_some() {
                batch.add_set(&SAMPLED);
            }
            tcp::add_objects(self, batch);
            udp::add_objects(self, batch);
            callers::add_objects(self, batch);
            for Chain { name, base, .. } in &chains {
                match base {
                    Some(base) => batch.add_base_chain(name, base.kind, base.hook, base.priority),
                    None => batch.add_chain(name),
                }
            }
            for Chain { name, rules, .. } in chains {
                rules.into_iter().for_each(|rule| batch.add_rule(name, rule));
            }
            fill_alive(batch, alive);
        })
    }

    fn is_strict(&self) -> bool {
        self.settings.pod.strict
    }

    fn if_strict(&self, rules: Vec<Rule>) -> Vec<Rule> {
        if self.is_strict() { rules } else { Vec::new() }
    }

    /// Matches while the pod captures, which a strict one always does.
    fn while_capturing(&self) -> Rule {
        if self.is_strict() { Rule::new() } else { Rule::new().family_in(ALIVE.name) }
    }

    /// Moves the matching packets to the peer's queue, if there is one.
    fn hold(&self, matching: Rule) -> Option<Rule> {
        Some(matching.log(self.queue?).drop_packet())
    }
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

/// Resets the sender of a refused TCP segment, and drops any other packet. An invalid segment gets no reset, because it may be
/// a late segment of a healthy connection. It is reported only if it belongs to a plain connection that must end.
fn refuse(set: &Ruleset<'_>) -> Vec<Rule> {
    let mut rules = tcp::report_untracked(set);
    rules.push(Rule::new().ct_invalid().drop_packet());
    rules.extend(tcp::report_refused(set));
    rules.extend([Rule::new().tcp().reject_with_reset(), Rule::new().drop_packet()]);
    rules
}

/// Matches ICMP in each family.
fn icmp() -> [Rule; 2] {
    [libc::IPPROTO_ICMP, libc::IPPROTO_ICMPV6].map(|protocol| Rule::new().protocol(protocol))
}

/// Hands the matching packets to their connected socket, or else to the listener.
fn to_listener(matching: &Rule) -> Vec<Rule> {
    let mut rules = Vec::from(LISTENERS.map(|listener| matching.clone().tproxy(listener).accept()));
    // Without a listener they would reach a server of the pod itself that has the same port.
    rules.push(matching.clone().drop_packet());
    rules
}
