//! Passes the session affinities of enrolled pods from one process of a node to the next, through the run folder.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use meshgate_core::snapshot::SnapshotId;
use meshgate_dataplane::proxy::ProxyContext;
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::handover::Handover;
use meshgate_runtime::timer;
use tracing::warn;

use super::Tasks;
use super::build::Base;

/// Time between two writes. A younger entry is lost, but the hash finds it again unless the endpoints have changed.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn start(base: &Base<'_>, proxy: &Arc<ProxyContext>, tasks: &mut Tasks) {
    let path = base.config.run.join("affinity").join(&base.config.node).join("clients.json");
    tasks.spawn_ok("session affinity", run(path, Arc::clone(proxy), base.handover.clone(), base.drain.clone()));
}

/// Reads the file whenever this process becomes the node's active one, and writes it for as long as it is.
async fn run(path: PathBuf, proxy: Arc<ProxyContext>, handover: Handover, drain: Drain) {
    let affinities = proxy.pods.affinities();
    let mut is_active = false;
    let mut has_warned = false;
    loop {
        let result = tokio::select! {
            () = drain.reached(Phase::Cut) => return,
            () = handover.becomes(!is_active) => {
                is_active = !is_active;
                if is_active { affinities.load(&path) } else { Ok(()) }
            }
            () = timer::next_tick(SAVE_INTERVAL), if is_active => {
                let table = proxy.table.load();
                // The table is empty until a snapshot has arrived.
                if table.head() != SnapshotId::default() {
                    affinities.retain(|client| table.mesh_mode(client).is_enrolled());
                }
                affinities.save(&path)
            }
        };
        if let Err(error) = result
            && !std::mem::replace(&mut has_warned, true)
        {
            warn!(%error, "cannot use {}, so a restart may move pods with session affinity", path.display());
        }
    }
}
