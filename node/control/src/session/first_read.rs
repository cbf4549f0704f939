//! The first read of a term, and the report of a source that cannot be read.

use meshgate_api::manifests::Batch;
use meshgate_core::compile::AmbientMode;
use meshgate_core::object::ObjectKind;
use meshgate_core::snapshot::{Kind, SnapshotId};
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::throttle::LogThrottle;
use tracing::warn;

use super::{AFTER_FAULT, POLL_INTERVAL};
use crate::ReconcileConfig;
use crate::elect::Term;
use crate::source::ObjectSource;
use crate::status_store::StatusStore;

/// Reads the whole source, apart from the namespaces that it may leave out. Returns `None` if the term ends first.
pub(super) fn first(
    config: &ReconcileConfig,
    term: &Term,
    book: &StatusStore,
    source: &mut dyn ObjectSource,
    trouble: &mut LastReadError,
    drain: &Drain,
) -> Option<Batch> {
    source.require_kinds(optional_policies_in_force(config));
    while term.holds() && drain.phase() < Phase::Draining {
        if knows_mesh_routes(config) {
            source.allow_unread_namespaces();
        }
        match source.first(POLL_INTERVAL) {
            Ok(Some(batch)) => return Some(batch),
            Ok(None) => {}
            Err(error) => {
                trouble.unreadable(config, book, &error);
            }
        }
    }
    None
}

/// The optional kinds of which earlier leaders have published a policy. Taking one for empty would lift its restrictions.
fn optional_policies_in_force(config: &ReconcileConfig) -> Vec<ObjectKind> {
    let (_, held) = config.replica.held();
    let optional = [
        (ObjectKind::EgressPolicy, Kind::EGRESS_POLICY),
        (ObjectKind::ClusterNetworkPolicy, Kind::CLUSTER_NETWORK_POLICY),
    ];
    let in_force = optional.into_iter().filter(|(_, published)| held.iter().any(|(key, _)| key.kind == *published));
    in_force.map(|(kind, _)| kind).collect()
}

/// Whether the local replica has the mesh routes that earlier leaders published, or there can be none.
fn knows_mesh_routes(config: &ReconcileConfig) -> bool {
    let has_mesh = config.settings.mesh || config.settings.ambient != AmbientMode::Disabled;
    let head = config.replica.head();
    !has_mesh || head != SnapshotId::default() && head >= config.replica.newest()
}

/// The last error in reading the source; empty after a successful read.
#[derive(Default)]
pub(super) struct LastReadError(pub(super) String, LogThrottle);

impl LastReadError {
    /// Reports a read error, then pauses, because the cause may persist.
    pub(super) fn unreadable(&mut self, config: &ReconcileConfig, book: &StatusStore, error: &anyhow::Error) -> String {
        let error = format!("{error:#}");
        if self.0 != error {
            self.0.clone_from(&error);
            book.complain(&config.source.name(), &error);
        }
        if let Some(suppressed) = self.1.allow() {
            warn!(suppressed, "the source can't be read; the published configuration stays in use: {error}");
        }
        std::thread::sleep(AFTER_FAULT);
        error
    }
}
