//! Follows the leader's commits, to tell which gateways a new strict pod must wait for.

use meshgate_core::replica::AddressHistory;
use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{Key, Kind, Sandbox, SnapshotId};
use meshgate_wire::{Snapshot, decode_resource};
use parking_lot::Mutex;

/// The history of pod addresses in the current session.
#[derive(Default)]
pub(crate) struct PublishedAddresses(Mutex<AddressHistory>);

impl PublishedAddresses {
    /// Starts over with the first commit of a session, which results in `snapshot`.
    pub(crate) fn begin(&self, head: SnapshotId, snapshot: &Snapshot) {
        let mut history = AddressHistory::new(head);
        for (key, _) in snapshot.iter().filter(|(key, _)| key.kind == Kind::ADDRESS_PLAN) {
            record_plan(&mut history, head, key, snapshot);
        }
        *self.0.lock() = history;
    }

    /// Records a later commit, which changes `keys` from `before` to `after`.
    pub(crate) fn record(&self, head: SnapshotId, keys: &[Key], before: &Snapshot, after: &Snapshot) {
        let history = &mut *self.0.lock();
        for key in keys {
            if key.kind == Kind::ADDRESS_PLAN {
                record_plan(history, head, key, after);
            } else if key.kind == Kind::Workload
                && let Some(Resource::Pod(pod)) = decode(before, key)
            {
                history.record_pod(head, &pod.workload);
            }
        }
    }

    /// See [`LeaderHandle::oldest_safe_head`](crate::LeaderHandle::oldest_safe_head).
    pub(crate) fn oldest_safe_head(&self, node: &str, sandboxes: &[Sandbox]) -> Option<SnapshotId> {
        let history = self.0.lock();
        let mut addresses = sandboxes.iter().filter(|it| it.mode.is_enrolled()).flat_map(|it| &it.addresses);
        addresses.try_fold(SnapshotId::default(), |head, address| Some(head.max(history.safe_from(node, *address)?)))
    }
}

fn record_plan(history: &mut AddressHistory, head: SnapshotId, key: &Key, snapshot: &Snapshot) {
    match decode(snapshot, key) {
        Some(Resource::AddressPlan(plan)) => history.record_plan(head, &key.name, Some(&plan)),
        _ => history.record_plan(head, &key.name, None),
    }
}

fn decode(snapshot: &Snapshot, key: &Key) -> Option<Resource> {
    decode_resource(key.kind, &snapshot.get(key)?.value).ok()
}
