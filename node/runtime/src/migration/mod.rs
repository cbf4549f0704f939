//! Moves relayed connections and flows to another process of this node. See `docs/design/migration.md`.
//!
//! In an upgrade the old process hands each over when its [turn](Turns) comes. Against a crash the helper is the [keeper] of
//! the sockets, and of a [journal](SocketLog) with the bytes on their way. Either way the next process gets an [`Arrival`].

mod arrival;
mod journal;
pub mod keeper;
mod metrics;
mod protection;
mod recovery;
mod saved;
mod socket_log;
mod turns;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use tokio::sync::{Semaphore, mpsc, watch};

pub use arrival::{Arrival, Reply};
use metrics::Metrics;
pub use protection::Protection;
use protection::Protector;
pub use saved::Saved;
pub use socket_log::SocketLog;
pub use turns::{Turn, Turns};

use crate::drain::{Drain, Phase};
use crate::handover::Handover;

/// The connections that are on their way at once, in each direction. More would lengthen the pause of each.
const CONCURRENT: usize = 32;

/// How long after another process has died its connections may still come from the helper.
const HELPER_DELAY: Duration = Duration::from_secs(1);

/// This process's part in moving connections. Cheap to clone. The default moves none.
#[derive(Clone, Default)]
pub struct Migration(Option<Arc<Shared>>);

struct Shared {
    handover: Handover,
    drain: Drain,
    started: Instant,
    /// Whether this process is draining while another is active.
    is_leaving: watch::Sender<bool>,
    turns: Arc<Semaphore>,
    arrivals: mpsc::Sender<Arrival>,
    unclaimed_arrivals: Mutex<Option<mpsc::Receiver<Arrival>>>,
    protector: Option<Protector>,
    metrics: Metrics,
}

impl Migration {
    /// With `helper`, which is its socket, connections can outlive a crash for as long as `hold`.
    pub fn new(handover: Handover, drain: Drain, helper: Option<PathBuf>, hold: Duration) -> Migration {
        let (arrivals, receiver) = mpsc::channel(CONCURRENT);
        let protector = helper.and_then(|helper| {
            let unusable =
                |error: &_| tracing::warn!(%error, "cannot create shared memory, so a crash resets connections");
            Protector::new(&helper, hold).inspect_err(unusable).ok()
        });
        Migration(Some(Arc::new(Shared {
            handover,
            drain,
            started: Instant::now(),
            is_leaving: watch::Sender::new(false),
            turns: Arc::new(Semaphore::new(CONCURRENT)),
            arrivals,
            unclaimed_arrivals: Mutex::new(Some(receiver)),
            protector,
            metrics: Metrics::default(),
        })))
    }

    /// Whether connections may ever move.
    pub fn is_enabled(&self) -> bool {
        self.0.as_ref().is_some_and(|shared| shared.handover.is_enabled() || shared.protector.is_some())
    }

    /// Whether a connection that this process lacks may be with another of this node, or with the helper.
    pub fn expects_arrivals(&self) -> bool {
        self.0.as_ref().is_some_and(|shared| {
            shared.handover.has_other_process() || shared.expects_helper() || shared.leaves_recovery_to_successor()
        })
    }

    /// Whether such a connection can only be on its way from the helper, so that no process relays it now.
    pub fn is_recovering(&self) -> bool {
        self.0.as_ref().is_some_and(|shared| shared.expects_helper() && !shared.handover.has_other_process())
    }

    /// What other processes leave to this one. Only the first call returns it.
    pub fn arrivals(&self) -> Option<mpsc::Receiver<Arrival>> {
        self.0.as_ref()?.unclaimed_arrivals.lock().take()
    }

    /// Resolves once this process drains without a successor.
    pub async fn shutting_down(self) {
        let Some(shared) = &self.0 else { return std::future::pending().await };
        shared.drain.reached(Phase::Draining).await;
        shared.handover.active().await;
    }

    /// Registers the metrics.
    pub fn register(&self, registry: &mut Registry) {
        self.0.iter().for_each(|shared| shared.metrics.register(registry));
    }

    /// Talks to the helper and the other processes until [`Phase::Cut`].
    pub async fn run(self) {
        let Some(shared) = self.0 else { return };
        let protecting = async {
            if let Some(protector) = &shared.protector {
                protector.run(&shared).await;
            }
        };
        tokio::select! {
            _ = async { tokio::join!(shared.follow_role(), shared.receive_transfers(), protecting) } => {}
            () = shared.drain.reached(Phase::Cut) => {}
        }
        if let Some(protector) = &shared.protector {
            protector.leave().await;
        }
    }
}

impl Shared {
    fn expects_helper(&self) -> bool {
        self.protector
            .as_ref()
            .is_some_and(|protector| protector.is_recovering() || self.since_last_exit() < HELPER_DELAY)
    }

    /// Whether the helper may keep a dead process's connections, which this draining process does not ask for.
    fn leaves_recovery_to_successor(&self) -> bool {
        self.drain.phase() >= Phase::Draining
            && self
                .protector
                .as_ref()
                .is_some_and(|protector| protector.has_keeper() && self.since_last_exit() < protector.hold)
    }

    /// The least time for which no process of this node has ended.
    fn since_last_exit(&self) -> Duration {
        self.handover.last_exit().unwrap_or(self.started).elapsed()
    }

    async fn follow_role(&self) {
        self.drain.reached(Phase::Draining).await;
        loop {
            let is_active = self.handover.is_active();
            self.is_leaving.send_replace(!is_active);
            self.handover.becomes(!is_active).await;
        }
    }

    async fn receive_transfers(&self) {
        let mut transfers = self.handover.transfers();
        let adopt = |transfer| async {
            if let Some(arrival) = Arrival::from_predecessor(transfer, &self.metrics).await {
                // An error refuses it.
                let _ = self.arrivals.send(arrival).await;
            }
        };
        futures_util::stream::poll_fn(|cx| transfers.poll_recv(cx)).for_each_concurrent(CONCURRENT, adopt).await;
    }
}
