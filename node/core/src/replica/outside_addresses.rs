//! Tells which gateways may take an address for a machine's. See `docs/design/ambient-start.md`.
//!
//! Without `podCIDRs`, a strict pod sends plain text to an unknown address only after its gateway has asked the leader, or
//! else every node. The question to the leader lists the addresses, so a new pod at any other address is safe from that gateway.

use std::hash::Hash;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::MAX_MEMBERS;
use crate::collections::HashMap;

/// The most addresses in a list. A gateway that uses more counts as using all.
pub const MAX_OUTSIDE_ADDRESSES: usize = 256;
/// The most lists that are kept: those of two processes on each node of the largest mesh.
const MAX_LISTS: usize = 2 * MAX_MEMBERS;
/// A gateway sends a list each minute, so one of this age is from a process that has ended.
const LIST_LIFE: Duration = Duration::from_secs(600);
/// The most time from the making of a list until the leader has it. It exceeds the timeout of the call.
const TRANSIT: Duration = Duration::from_secs(5);

/// The unknown addresses that a gateway's pods have dialled recently.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OutsideList {
    /// Grows with each list of one process.
    pub serial: u64,
    /// `None` if there are too many.
    pub addresses: Option<Vec<IpAddr>>,
}

impl OutsideList {
    /// Applies [`MAX_OUTSIDE_ADDRESSES`].
    pub fn new(serial: u64, addresses: Option<Vec<IpAddr>>) -> Self {
        OutsideList { serial, addresses: addresses.filter(|all| all.len() <= MAX_OUTSIDE_ADDRESSES) }
    }
}

/// The leader's record of the last list of each gateway. `G` identifies a gateway's process.
#[derive(Debug)]
pub struct OutsideLists<G> {
    epoch: u64,
    /// With the time of arrival.
    lists: HashMap<G, (OutsideList, Instant)>,
}

impl<G> Default for OutsideLists<G> {
    fn default() -> Self {
        OutsideLists { epoch: 0, lists: HashMap::default() }
    }
}

impl<G: Eq + Hash> OutsideLists<G> {
    /// Records a list that has arrived in the term `epoch`. Call it before the gateway gets a response.
    pub fn record(&mut self, epoch: u64, gateway: G, list: OutsideList, now: Instant) {
        // Another leader may have got longer lists since an earlier term.
        if std::mem::replace(&mut self.epoch, epoch) != epoch {
            self.lists.clear();
        }
        if self.lists.len() >= MAX_LISTS {
            self.lists.retain(|_, (_, received)| now < *received + LIST_LIFE);
        }
        if self.lists.get(&gateway).map_or(self.lists.len() < MAX_LISTS, |(last, _)| last.serial < list.serial) {
            self.lists.insert(gateway, (list, now));
        }
    }

    /// Whether a gateway is known to use none of the `addresses` of a node's new pods.
    ///
    /// `unasked_for` is the time for which that node has run without being asked in place of the leader. An older list
    /// does not count, because the gateway may have begun to use further addresses that way.
    pub fn excludes(&self, epoch: u64, gateway: &G, addresses: &[IpAddr], unasked_for: Duration, now: Instant) -> bool {
        let Some((OutsideList { addresses: Some(used), .. }, received)) = self.lists.get(gateway) else { return false };
        self.epoch == epoch
            && now.saturating_duration_since(*received) + TRANSIT < unasked_for
            && !addresses.iter().any(|address| used.contains(address))
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const DATABASE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));

    #[test]
    fn a_list_that_was_overtaken_or_is_too_long_excludes_nothing() {
        let (mut lists, now) = (OutsideLists::default(), Instant::now());
        let mut excludes_after = |serial, addresses| {
            lists.record(1, "a", OutsideList::new(serial, Some(addresses)), now);
            lists.excludes(1, &"a", &[DATABASE], Duration::MAX, now)
        };
        assert!(!excludes_after(2, vec![DATABASE]));
        assert!(!excludes_after(1, Vec::new()));
        assert!(excludes_after(3, Vec::new()));
        assert!(!excludes_after(4, vec![IpAddr::from([10, 0, 0, 2]); MAX_OUTSIDE_ADDRESSES + 1]));
    }

    #[test]
    fn the_lists_of_ended_processes_make_room() {
        let (mut lists, now) = (OutsideLists::default(), Instant::now());
        let empty = || OutsideList::new(1, Some(Vec::new()));
        (0..=MAX_LISTS).for_each(|gateway| lists.record(1, gateway, empty(), now));
        assert!(!lists.excludes(1, &MAX_LISTS, &[DATABASE], Duration::MAX, now));
        lists.record(1, MAX_LISTS, empty(), now + LIST_LIFE);
        assert!(lists.excludes(1, &MAX_LISTS, &[DATABASE], Duration::MAX, now + LIST_LIFE));
        assert_eq!(lists.lists.len(), 1);
    }
}
