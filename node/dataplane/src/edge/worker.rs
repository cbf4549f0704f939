//! The state that connections share: per process ([`Shared`]) and per worker thread ([`Worker`]).

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use meshgate_core::snapshot::SnapshotId;
use meshgate_runtime::drain::Drain;
use meshgate_runtime::handover::Handover;
use meshgate_runtime::migration::Migration;
use meshgate_runtime::shares::Shares;
use meshgate_runtime::watchdog::Watchdog;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use super::config::EdgeConfig;
use super::frontends::Frontends;
use super::stats::EdgeStats;
use super::tls::Certificates;
use crate::proxy::{LocalState, ProxyContext};

/// The state shared by all threads of the edge.
#[derive(Clone)]
pub(super) struct Shared {
    /// Limits and timeouts.
    pub config: Arc<EdgeConfig>,
    /// The proxy, which handles requests.
    pub proxy: Arc<ProxyContext>,
    /// The listeners' TLS configurations.
    pub certificates: Arc<Certificates>,
    /// Counters.
    pub stats: Arc<EdgeStats>,
    /// The frontends of captured connections.
    pub frontends: Arc<Frontends>,
    /// Signals that the proxy's table was replaced.
    pub table_changed: watch::Receiver<SnapshotId>,
    /// The streams that clients hold beyond those that their connections include. Enrolled pods have their own shares.
    pub stream_shares: Arc<Shares>,
    /// The shutdown phase.
    pub drain: Drain,
    /// Whether this process is the one that accepts connections.
    pub handover: Handover,
    /// Moves connections and flows between this node's processes.
    pub migration: Migration,
    /// Cancelled when the edge's owner drops it, which stops all threads.
    pub abandoned: CancellationToken,
    /// Watches the runtime of every edge thread.
    pub watchdog: Watchdog,
}

/// The state shared by the connections of one worker thread.
pub(super) struct Worker {
    /// Limits and timeouts.
    pub config: Arc<EdgeConfig>,
    /// This thread's proxy state.
    pub local: Arc<LocalState>,
    /// The listeners' TLS configurations.
    pub certificates: Arc<Certificates>,
    /// Counters.
    pub stats: Arc<EdgeStats>,
    /// The frontends of captured connections.
    pub frontends: Arc<Frontends>,
    /// Signals that the proxy's table was replaced.
    pub table_changed: watch::Receiver<SnapshotId>,
    /// The streams that clients hold beyond those that their connections include. Enrolled pods have their own shares.
    pub stream_shares: Arc<Shares>,
    /// Limits concurrent TLS handshakes.
    pub handshakes: Semaphore,
    /// Whether this process is the one that reads the UDP sockets.
    pub handover: Handover,
    /// Moves connections and flows between this node's processes.
    pub migration: Migration,
    /// Shutdown has begun or another process has taken over, so clients should send their next request elsewhere.
    pub leaving: AtomicBool,
}
