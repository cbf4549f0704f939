//! The state that [`Tunnel`](crate::Tunnel) handles share with the runner and the workers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use meshgate_identity::Workloads;
use tokio::sync::Semaphore;

use super::peers::Peers;
use super::shard::Shard;
use super::{PeerDirectory, TunnelMetrics};

/// State shared by the handles, the runner and the workers.
pub(super) struct Shared {
    pub peers: Peers,
    pub directory: PeerDirectory,
    pub workloads: Workloads,
    /// The runner's shard.
    pub main: Shard,
    /// The shards of the worker threads, if there are any.
    pub workers: OnceLock<Vec<Shard>>,
    pub metrics: TunnelMetrics,
    pub gso: AtomicBool,
    /// One permit for each inbound stream that may be served.
    pub inbound_permits: Arc<Semaphore>,
}

impl Shared {
    pub(super) fn new(directory: PeerDirectory, workloads: Workloads, main: Shard) -> Self {
        let (peers, metrics, gso) = (Peers::new(), TunnelMetrics::default(), AtomicBool::new(false));
        let inbound_permits = Arc::new(Semaphore::new(meshgate_runtime::limits::get().inbound_streams));
        Shared { peers, directory, workloads, main, workers: OnceLock::new(), metrics, gso, inbound_permits }
    }

    pub(super) fn started(&self, gso: bool) {
        self.gso.store(gso, Ordering::Relaxed);
        self.metrics.gso_enabled.set(i64::from(gso));
    }

    /// Checks the liveness of the main shard's connections, and updates the per-peer gauges if `gauges` is set.
    pub(super) fn tick(&self, gauges: bool) {
        self.peers.watch(&self.metrics);
        for peer in self.peers.all() {
            peer.tick(&self.metrics);
            if gauges
                && peer.is_watched()
                && let Some(stats) = peer.stats(self.gso.load(Ordering::Relaxed))
            {
                self.metrics.set_peer_gauges(&peer.node.0, &stats, peer.congestion_window());
            }
        }
        self.main.ticked.notify_waiters();
    }
}
