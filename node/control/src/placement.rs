//! The nodes of the Gateways that have a node selector, for the writers of statuses and EndpointSlices.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meshgate_core::snapshot::{Key, NodeSelector, SnapshotId};

#[derive(Clone, Debug, Default)]
pub(crate) struct Placements {
    /// The head that last changed a node set. A node that has not acknowledged it may not listen yet.
    pub since: SnapshotId,
    pub gateways: Arc<BTreeMap<Key, Placement>>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Placement {
    pub selector: NodeSelector,
    pub members: Arc<BTreeSet<String>>,
    /// Former members that still accept connections.
    pub draining: BTreeSet<String>,
    /// The Gateway had no selector until lately.
    pub all_others_drain: bool,
}
