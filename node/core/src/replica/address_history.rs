//! Tells which gateways a strict pod's start must wait for. See `docs/design/ambient-start.md`.
//!
//! A strict pod sends plain text to an address in a node's range only while its gateway's table has an unenrolled pod
//! there. So a gateway that lacks a new pod is harmless, if none of the versions that it may hold has such a pod.
//! Outside the ranges, the address must not have been an endpoint's, a load balancer's or a node's either.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;

use crate::collections::HashMap;
use crate::resource::AddressPlan;
use crate::sanitize::Cidr;
use crate::snapshot::{SnapshotId, Workload};
use crate::table::address_plan::is_reserved;

/// The most changes that are remembered. A gateway that lags by more is always waited for.
const MAX_CHANGES: usize = 16_384;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Subject {
    /// An unenrolled pod has had the address.
    Address(IpAddr),
    /// An endpoint, a load balancer or a node has had the address.
    Listed(IpAddr),
    /// The node's ranges or contested addresses have changed.
    Plan(Arc<str>),
}

/// The leader's record of when each pod address stopped being one that gets plain text.
#[derive(Debug, Default)]
pub struct AddressHistory {
    /// Nothing is known about earlier versions.
    oldest: SnapshotId,
    ranges: HashMap<Arc<str>, Vec<Cidr>>,
    last_change: HashMap<Subject, SnapshotId>,
    /// Oldest first.
    changes: VecDeque<(Subject, SnapshotId)>,
}

impl AddressHistory {
    /// Begins at the first version that this leader publishes. [Record](Self::record_plan) its address plans next.
    pub fn new(first: SnapshotId) -> Self {
        AddressHistory { oldest: first, ..AddressHistory::default() }
    }

    /// Records that the version `head` has changed a node's address plan, or removed it.
    pub fn record_plan(&mut self, head: SnapshotId, node: &Arc<str>, plan: Option<&AddressPlan>) {
        match plan.filter(|plan| !plan.ranges.is_empty()) {
            Some(plan) => self.ranges.insert(Arc::clone(node), plan.ranges.clone()),
            None => self.ranges.remove(node),
        };
        self.push(Subject::Plan(Arc::clone(node)), head);
    }

    /// Records that the version `head` has changed or removed a pod, which was `before` until then.
    pub fn record_pod(&mut self, head: SnapshotId, before: &Workload) {
        if !before.mesh.mode.is_enrolled() {
            self.record_exposed(head, &before.addresses);
        }
    }

    /// Records addresses that could get plain text before the version `head`, as those of an unenrolled pod can.
    pub fn record_exposed(&mut self, head: SnapshotId, addresses: &[IpAddr]) {
        addresses.iter().for_each(|address| self.push(Subject::Address(*address), head));
    }

    /// Records that from the version `head` on, no endpoint, load balancer or node has these addresses.
    pub fn record_unlisted(&mut self, head: SnapshotId, addresses: &[IpAddr]) {
        addresses.iter().for_each(|address| self.push(Subject::Listed(*address), head));
    }

    fn push(&mut self, subject: Subject, head: SnapshotId) {
        self.last_change.insert(subject.clone(), head);
        self.changes.push_back((subject, head));
        if self.changes.len() > MAX_CHANGES
            && let Some((subject, head)) = self.changes.pop_front()
        {
            self.oldest = head;
            if self.last_change.get(&subject) == Some(&head) {
                self.last_change.remove(&subject);
            }
        }
    }

    /// Whether a node has ranges, from which its pods get their addresses.
    pub fn has_ranges(&self, node: &str) -> bool {
        self.ranges.contains_key(node)
    }

    /// The oldest version from which on no table lets a strict pod send plain text to an enrolled pod of `node` at
    /// `address`. `None` if the node has ranges, but they do not protect the address.
    ///
    /// Without [ranges](Self::has_ranges), the current version must not list the address, and a gateway's
    /// [list](super::OutsideLists) must exclude it too.
    pub fn safe_from(&self, node: &str, address: IpAddr) -> Option<SnapshotId> {
        let protects = |range: &Cidr| range.contains(address) && !is_reserved(range.prefix().0, address);
        let listed = match self.ranges.get(node) {
            Some(ranges) if ranges.iter().any(protects) => None,
            Some(_) => return None,
            None => Some(Subject::Listed(address)),
        };
        let subjects = [Subject::Address(address), Subject::Plan(node.into())].into_iter().chain(listed);
        Some(subjects.filter_map(|subject| self.last_change.get(&subject).copied()).fold(self.oldest, SnapshotId::max))
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn what_is_forgotten_counts_as_unsafe() {
        let id = |rev| SnapshotId { epoch: 1, rev };
        let address = |number: u64| IpAddr::from(Ipv4Addr::from_bits(0x0a00_0002 + number as u32));
        let mut history = AddressHistory::new(id(1));
        let plan = AddressPlan { ranges: vec!["10.0.0.0/8".parse().unwrap()], ..AddressPlan::default() };
        history.record_plan(id(1), &"n1".into(), Some(&plan));
        let revisions = 2..2 + 2 * MAX_CHANGES as u64;
        for rev in revisions.clone() {
            history.record_exposed(id(rev), &[address(rev)]);
        }
        assert_eq!(history.last_change.len(), MAX_CHANGES);
        assert!(revisions.into_iter().all(|rev| history.safe_from("n1", address(rev)) >= Some(id(rev))));
    }
}
