//! The state that [`Tunnel`](crate::Tunnel) handles share with the runner and the workers.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use meshgate_runtime::migration::Migration;
use meshgate_runtime::shares::Shares;
use tokio::sync::Semaphore;

use crate::outbound::remote::WaitingOpeners;
use crate::pool::peers::{Peer, Peers};
use crate::pool::shard::Shard;
use crate::probe::MAX_PROBES;
use crate::{TunnelConfig, TunnelMetrics, resume};

/// State shared by the handles, the runner and the workers.
pub(super) struct Shared {
    pub peers: Peers,
    pub config: Arc<TunnelConfig>,
    /// The runner's shard.
    pub main: Shard,
    /// The shards of the worker threads, if there are any.
    pub workers: OnceLock<Vec<Shard>>,
    pub metrics: TunnelMetrics,
    pub gso: AtomicBool,
    /// One permit for each inbound stream that may be served.
    pub inbound_permits: Arc<Shares>,
    /// One permit for each probe that may run.
    pub probe_permits: Semaphore,
    pub resumable: resume::Streams,
    pub waiting_openers: WaitingOpeners,
    /// See [`Tunnel::set_resume_timeout`](crate::Tunnel::set_resume_timeout).
    pub resume_millis: AtomicU64,
    pub migration: OnceLock<Migration>,
}

impl Shared {
    pub(super) fn new(config: Arc<TunnelConfig>, main: Shard) -> Self {
        let (peers, metrics, gso) = (Peers::new(), TunnelMetrics::default(), AtomicBool::new(false));
        let inbound_permits = Shares::new(meshgate_runtime::limits::get().inbound_streams);
        let probe_permits = Semaphore::new(MAX_PROBES);
        Shared {
            peers,
            config,
            main,
            workers: OnceLock::new(),
            metrics,
            gso,
            inbound_permits,
            probe_permits,
            resumable: resume::Streams::default(),
            waiting_openers: WaitingOpeners::default(),
            resume_millis: AtomicU64::new(0),
            migration: OnceLock::new(),
        }
    }

    pub(super) fn resume_timeout(&self) -> Duration {
        Duration::from_millis(self.resume_millis.load(Ordering::Relaxed))
    }

    pub(super) fn started(&self, gso: bool) {
        self.gso.store(gso, Ordering::Relaxed);
        self.metrics.gso_enabled.set(i64::from(gso));
    }

    /// Checks the liveness of the main shard's connections to `peers`, and updates their gauges if `gauges` is set.
    pub(super) fn tick(&self, peers: &[Arc<Peer>], gauges: bool) {
        self.peers.watch(peers, &self.metrics);
        for peer in peers {
            peer.tick(&self.metrics);
            if gauges && peer.is_watched() {
                match peer.stats(self.gso.load(Ordering::Relaxed)) {
                    Some(stats) => self.metrics.set_peer_gauges(&peer.node.0, &stats, peer.congestion_window()),
                    None => self.metrics.disconnected(&peer.node.0),
                }
            }
        }
        self.metrics.expire(Instant::now());
        self.main.ticked.notify_waiters();
    }
}
