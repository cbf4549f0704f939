//! Capture: redirects connections from this node's pods to this peer when they are addressed to a Service that has
//! routes. It uses nftables rules in the node's network namespace.
//!
//! [`Capture::open`] binds the sockets that the edge accepts from. [`Capture::run`] keeps the rules ([`rules`]) in sync
//! with the table, for as long as the edge's threads send heartbeats.

mod address;
mod bypass;
mod nft;
mod report;
mod rules;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use meshgate_config;
use meshgate_core::snapshot::SnapshotId;
use meshgate_core::table::{CapturedAddresses, Table};
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::handover::Handover;
use meshgate_runtime::watchdog::LivenessCheck;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::DropGuard;
use tracing::{info, warn};

pub use address::add_local_routes;
pub use report::{CaptureStatus, CaptureStatusHandle};
use rules::Rules;

/// Interval between renewals of the rules: a quarter of the time after which they expire.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

/// Delay before a failed update is retried.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The error for a process without `NET_ADMIN`, including the remedy.
const NOT_PERMITTED: &str = "the capability NET_ADMIN is missing: run as root with it (manifests/components/mesh)";

/// Length of the kernel's accept queue.
const BACKLOG: i32 = 1024;

/// Installs and renews the capture rules.
pub struct Capture {
    rules: Rules,
    /// The addresses that the installed rules capture. `None` if unknown, or if this process did not install them.
    applied: Option<CapturedAddresses>,
    /// Whether all edge threads have run since the last check.
    edge_alive: bool,
    /// After a failure, the earliest time for the next attempt.
    retry_at: Option<Instant>,
    report: CaptureStatusHandle,
    /// Only the node's active process touches the rules.
    handover: Handover,
}

/// The inputs of [`Capture::run`].
pub struct CaptureDeps {
    /// Signals that the table was replaced.
    pub changed: watch::Receiver<SnapshotId>,
    /// The current table.
    pub table: Arc<ArcSwap<Table>>,
    /// Number of connections captured so far.
    pub came: Arc<AtomicU64>,
    /// Liveness of the edge's threads.
    pub serving: LivenessCheck,
    /// The shutdown phase.
    pub drain: Drain,
}

impl Capture {
    /// Binds the sockets that captured connections are redirected to. An address family that the node lacks is skipped.
    /// If no socket can be bound, nothing is captured.
    pub fn open(config: &meshgate_config::Capture) -> (Capture, Vec<TcpListener>) {
        Capture::open_shared(config, Handover::default())
    }

    /// Like [`Capture::open`], but shares the sockets and the rules with the other processes of this node.
    pub fn open_shared(config: &meshgate_config::Capture, handover: Handover) -> (Capture, Vec<TcpListener>) {
        let (mut entrances, mut listeners, mut problem) = (Vec::new(), Vec::new(), None);
        for entrance in config.entrances() {
            match handover.permanent_socket(entrance, bind) {
                Ok(listener) => {
                    entrances.push(entrance);
                    listeners.push(listener);
                }
                Err(error) => {
                    info!(%entrance, "cannot capture connections of this address family: {error}");
                    problem = Some(format!("cannot listen on {entrance}: {error}"));
                }
            }
        }
        let report = CaptureStatusHandle::default();
        if let Some(problem) = problem.filter(|_| entrances.is_empty()) {
            report.publish(Err(problem));
        }
        let rules = Rules { entrances, host_network: config.host_network, fail_closed: config.fail_closed };
        (Capture { rules, applied: None, edge_alive: false, retry_at: None, report, handover }, listeners)
    }

    /// Returns a handle to the capture status.
    pub fn report(&self) -> CaptureStatusHandle {
        self.report.clone()
    }

    /// Maintains the rules until the drain, then removes them. `released` is dropped once no more connections are
    /// redirected here.
    pub async fn run(mut self, mut follows: CaptureDeps, released: DropGuard) {
        if self.rules.entrances.is_empty() {
            return;
        }
        let mut beat = interval(HEARTBEAT_INTERVAL);
        beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let active = self.handover.is_active();
            let due = tokio::select! {
                () = follows.drain.reached(Phase::Draining) => break,
                _ = beat.tick() => true,
                Ok(()) = follows.changed.changed() => false,
                () = self.handover.becomes(!active) => false,
            };
            if due {
                self.edge_alive = follows.serving.ran();
            }
            if !self.handover.is_active() {
                self.applied = None;
                continue;
            }
            let table = follows.table.load_full();
            let wanted = table.captured();
            // No snapshot has arrived while the table is empty. Rules left by a fail-closed peer stay until one does.
            let known = table.head() != SnapshotId::default();
            if known && self.retry_at.is_none_or(|until| until <= Instant::now()) {
                let done = self.apply(wanted, due).await;
                self.retry_at = done.is_err().then(|| Instant::now() + RETRY_DELAY);
                let bypassed = || match follows.came.load(Ordering::Relaxed) {
                    0 if !wanted.is_empty() => bypass::detect(),
                    _ => None,
                };
                self.report.publish(done.and_then(|()| bypassed().map_or(Ok(wanted.len()), Err)));
            }
        }
        if self.handover.is_active() {
            self.release().await;
        }
        drop(released);
        follows.drain.reached(Phase::Cut).await;
        for entrance in self.rules.entrances.iter().filter(|_| self.handover.is_active()) {
            // An error means that the address is already gone.
            let _ = address::remove_from_loopback(entrance.ip());
        }
    }

    /// Updates the rules to capture `wanted`, and renews them if `due`.
    async fn apply(&mut self, wanted: &CapturedAddresses, due: bool) -> Result<(), String> {
        let same = self.applied.as_ref().is_some_and(|applied| Arc::ptr_eq(applied, wanted));
        if wanted.is_empty() {
            if !same {
                nft::run(&rules::remove()).await?;
                self.applied = Some(Arc::clone(wanted));
            }
            return Ok(());
        }
        if !self.edge_alive || same && !due {
            return Ok(());
        }
        // Add the address every time: if it has been removed, redirected connections go nowhere.
        for entrance in self.rules.entrances.iter().filter(|to| wanted.iter().any(|of| of.is_ipv4() == to.is_ipv4())) {
            address::add_to_loopback(entrance.ip())?;
        }
        // A renewal fails if our nftables table was deleted. Firewalls often run `nft flush ruleset` on restart.
        if same && nft::run(&self.rules.heartbeat()).await.is_ok() {
            return Ok(());
        }
        self.applied = None;
        nft::run(&self.rules.replace_table(wanted)).await?;
        self.applied = Some(Arc::clone(wanted));
        info!(services = wanted.len(), "capturing connections to Services that have routes");
        Ok(())
    }

    /// Stops capturing. New connections bypass the mesh, or are dropped in fail-closed mode.
    async fn release(&mut self) {
        let text = if self.rules.fail_closed { Rules::stop() } else { rules::remove() };
        let captures = self.applied.take().is_some_and(|applied| !applied.is_empty());
        match nft::run(&text).await {
            Err(error) if captures => {
                warn!("cannot remove the capture rules; connections are refused until they expire: {error}")
            }
            _ => {}
        }
    }
}

/// Binds an address that may not be assigned to an interface yet.
fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
        socket.set_freebind_v6(true)?;
    } else {
        socket.set_freebind_v4(true)?;
    }
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}
