//! The state that [`Tunnel`](crate::Tunnel) handles share with the runner.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use meshgate_identity::Workloads;
use tokio::sync::{Notify, Semaphore, mpsc};

use super::liveness::accept_timeout;
use super::peers::{Link, Peer, Peers};
use super::{PeerDirectory, TunnelFailureKind, TunnelMetrics};

/// A handle's request for another connection to a peer.
pub(super) struct DialRequest(pub Arc<Peer>);

/// State shared by the handles and the runner.
pub(super) struct Shared {
    pub peers: Peers,
    pub directory: PeerDirectory,
    pub workloads: Workloads,
    pub dial: mpsc::Sender<DialRequest>,
    pub metrics: TunnelMetrics,
    pub gso: AtomicBool,
    /// One permit for each inbound stream that may be served.
    pub inbound_permits: Arc<Semaphore>,
    /// Notified after each liveness check of all connections.
    pub ticked: Notify,
}

impl Shared {
    pub(super) fn new(directory: PeerDirectory, workloads: Workloads, dial: mpsc::Sender<DialRequest>) -> Self {
        let (peers, metrics, gso) = (Peers::new(), TunnelMetrics::default(), AtomicBool::new(false));
        let hosted = Arc::new(Semaphore::new(meshgate_runtime::limits::get().inbound_streams));
        Shared { peers, directory, workloads, dial, metrics, gso, inbound_permits: hosted, ticked: Notify::new() }
    }

    pub(super) fn started(&self, gso: bool) {
        self.gso.store(gso, Ordering::Relaxed);
        self.metrics.gso_enabled.set(i64::from(gso));
    }

    /// Checks the liveness of every connection, and updates the per-peer gauges if `gauges` is set.
    pub(super) fn tick(&self, gauges: bool) {
        for peer in self.peers.all() {
            peer.tick(&self.metrics);
            if let Some(stats) = gauges.then(|| peer.stats(self.gso.load(Ordering::Relaxed))).flatten() {
                self.metrics.set_peer_gauges(&peer.node.0, &stats);
            }
        }
        self.ticked.notify_waiters();
    }

    /// Resolves when the link goes silent or the receiver takes too long to accept a stream.
    pub(super) async fn accept_failure(&self, link: &Link) -> TunnelFailureKind {
        TunnelFailureKind::Broken(accept_timeout(&self.ticked, || link.silent()).await.to_owned())
    }
}
