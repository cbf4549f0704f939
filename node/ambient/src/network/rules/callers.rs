//! The rules that record who calls a permissive pod in plain text. They decide nothing about a packet.

use std::ffi::CStr;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use super::{Chain, Ruleset};
use crate::netlink::expression::{End, Rule};
use crate::netlink::nftables::{Batch, Hook, Set};
use crate::network::marks::ENTER;

/// The most combinations of address, protocol and port in each IP family.
const MAX_CALLERS: u32 = 1_024;

/// How long a caller is remembered.
pub(in crate::network) const RETENTION: Duration = Duration::from_secs(24 * 3600);

pub(in crate::network) const RECORD: &CStr = c"record_caller";
pub(in crate::network) const IPV4: Set = Set::recent_ipv4_callers(c"callers4", 10, MAX_CALLERS);
pub(in crate::network) const IPV6: Set = Set::recent_ipv6_callers(c"callers6", 11, MAX_CALLERS);

/// Holds the families whose set had no place for a caller.
pub(in crate::network) const OVERFLOW: Set = Set::recent_families(c"callers_overflow", 12);

/// Holds one element, whose remaining time tells when the recording began.
pub(in crate::network) const STARTED: Set = Set::expiring_families(c"callers_started", 13);
pub(in crate::network) const STARTED_TIMEOUT: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

pub(super) fn add_objects(set: &Ruleset<'_>, batch: &mut Batch) {
    batch.add_set(&STARTED);
    if set.records_callers {
        [IPV4, IPV6, OVERFLOW].iter().for_each(|set| batch.add_set(set));
        batch.add_families(&STARTED, [Ipv4Addr::UNSPECIFIED.into()], STARTED_TIMEOUT.as_millis() as u64);
    } else {
        batch.flush_set(&STARTED);
    }
}

pub(super) fn chains(set: &Ruleset<'_>) -> Vec<Chain> {
    if !set.records_callers {
        return Vec::new();
    }
    let mut arriving = vec![Rule::new().arrives_on_loopback().accept(), Rule::new().mark(ENTER).accept()];
    arriving.extend(set.off_pod_network(End::Source).map(Rule::accept));
    arriving.extend([Rule::new().tcp_opening().goto(RECORD), Rule::new().udp().ct_original().goto(RECORD)]);
    let record = vec![
        Rule::new().refresh_caller(Ipv4Addr::UNSPECIFIED.into(), IPV4.name, RETENTION).accept(),
        Rule::new().refresh_caller(Ipv6Addr::UNSPECIFIED.into(), IPV6.name, RETENTION).accept(),
        Rule::new().refresh_family(OVERFLOW.name, RETENTION),
    ];
    // After conntrack and before the pod's own NAT rules, so that a port which it forwards to a guest counts too.
    vec![Chain::new(c"callers", arriving).hooked(c"filter", Hook::Prerouting, -140), Chain::new(RECORD, record)]
}
