//! What the leader session must know about the mesh's trust, which does not come from the source.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use meshgate_core::resource::Resource;
use meshgate_core::snapshot::RemovedNode;
use meshgate_identity::RemovedNodes;
use meshgate_wire::Snapshot;

use crate::LeaderHandle;
use crate::older_versions::rollback::Marker;
use crate::publish::PendingChange;

/// Written through the [`LeaderHandle`], and read by the session.
#[derive(Default)]
pub(crate) struct TrustInputs {
    has_outside_issuer: AtomicBool,
    removed: RemovedNodes,
    has_changes: AtomicBool,
}

impl TrustInputs {
    /// The epoch's marker, given the one that the source's objects need.
    pub(crate) fn marker(&self, of_objects: Marker) -> Marker {
        if self.has_outside_issuer.load(Ordering::Relaxed) { of_objects.max(Marker::AccessRules) } else { of_objects }
    }

    /// Whether there are removals to publish.
    pub(crate) fn has_changes(&self) -> bool {
        self.has_changes.load(Ordering::Relaxed)
    }

    /// The resources with the removed nodes, if they have changed or this `is_first` in a session. The records of
    /// earlier leaders stay until they lapse.
    pub(crate) fn take_removed(&self, published: &Snapshot, is_first: bool) -> Vec<PendingChange> {
        if !self.has_changes.swap(false, Ordering::AcqRel) && !is_first {
            return Vec::new();
        }
        self.removed.add_published(published);
        let mut shards = BTreeMap::new();
        shards.extend(RemovedNode::keys().filter(|key| published.get(key).is_some()).map(|key| (key, None::<Vec<_>>)));
        for node in self.removed.all() {
            shards.entry(node.key()).or_default().get_or_insert_default().push(node);
        }
        shards.into_iter().map(|(key, nodes)| (key, nodes.map(Resource::RemovedNodes))).collect()
    }
}

impl LeaderHandle {
    /// Has these removals published, now or when this process leads.
    pub fn publish_removed(&self, removed: &RemovedNodes) {
        self.trust.removed.add(removed.all());
        self.trust.has_changes.store(true, Ordering::Release);
    }

    /// With an outside issuer, keeps released versions from leading. They would not follow its renewals, and would
    /// rotate to a self-signed CA on request.
    pub fn set_has_outside_issuer(&self, has_issuer: bool) {
        self.trust.has_outside_issuer.store(has_issuer, Ordering::Relaxed);
    }
}
