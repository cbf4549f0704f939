//! Capture: leads connections that pods of this node open to Services with routes to this peer, in the
//! node's own network, by nftables.
//!
//! Way in: [`Capture::open`] binds the sockets, which the edge accepts from; [`Capture::run`] keeps the rules
//! ([`rules`]) as the table wants them, for as long as the edge's threads show that they serve.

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
use meshgate_core::snapshot::HeadId;
use meshgate_core::table::{Captured, Table};
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::watchdog::Vitals;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::DropGuard;
use tracing::{info, warn};

pub use report::{Report, Reported};
use rules::Rules;

/// How often the rules are told to hold on: four times as long as they do.
const BEAT: Duration = Duration::from_millis(500);

/// How long what failed rests before it is tried again.
const REST: Duration = Duration::from_secs(5);

/// Connections that wait in the kernel for `accept`.
const BACKLOG: i32 = 1024;

/// Keeps the rules.
pub struct Capture {
    rules: Rules,
    /// What the rules capture; `None`: not known, or not ours.
    applied: Option<Captured>,
    /// The edge's threads ran since the last look.
    serves: bool,
    /// After a failure.
    rests_until: Option<Instant>,
    report: Reported,
}

/// What it follows.
pub struct Follows {
    /// Says that the table was swapped.
    pub changed: watch::Receiver<HeadId>,
    /// The table.
    pub table: Arc<ArcSwap<Table>>,
    /// How many connections have been led here.
    pub came: Arc<AtomicU64>,
    /// The threads that serve.
    pub serving: Vitals,
    /// When to stop.
    pub drain: Drain,
}

impl Capture {
    /// Binds the sockets that captured connections are led to. A family that the node does not have is left
    /// out; where none can be bound, nothing will be captured.
    pub fn open(config: &meshgate_config::Capture) -> (Capture, Vec<TcpListener>) {
        let (mut entrances, mut listeners, mut problem) = (Vec::new(), Vec::new(), None);
        for entrance in config.entrances() {
            match bind(entrance) {
                Ok(listener) => {
                    entrances.push(entrance);
                    listeners.push(listener);
                }
                Err(error) => {
                    info!(%entrance, "connections of this family are not captured: {error}");
                    problem = Some(format!("can't listen on {entrance}: {error}"));
                }
            }
        }
        let report = Reported::default();
        if let Some(problem) = problem.filter(|_| entrances.is_empty()) {
            report.tell(Err(problem));
        }
        let rules = Rules { entrances, host_network: config.host_network, fail_closed: config.fail_closed };
        (Capture { rules, applied: None, serves: false, rests_until: None, report }, listeners)
    }

    /// What others may know of it.
    pub fn report(&self) -> Reported {
        self.report.clone()
    }

    /// Keeps the rules until the drain, and then removes them. `released` is dropped once no more connections
    /// are led here.
    pub async fn run(mut self, mut follows: Follows, released: DropGuard) {
        if self.rules.entrances.is_empty() {
            return;
        }
        let mut beat = interval(BEAT);
        beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let due = tokio::select! {
                () = follows.drain.reached(Phase::Draining) => break,
                _ = beat.tick() => true,
                Ok(()) = follows.changed.changed() => false,
            };
            if due {
                self.serves = follows.serving.ran();
            }
            let table = follows.table.load_full();
            let wanted = table.captured();
            // An empty table is none yet: what a fail-closed peer left stays until it is known what is wanted.
            let known = table.head() != HeadId::default();
            if known && self.rests_until.is_none_or(|until| until <= Instant::now()) {
                let done = self.follow(wanted, due).await;
                self.rests_until = done.is_err().then(|| Instant::now() + REST);
                let bypassed = || match follows.came.load(Ordering::Relaxed) {
                    0 if !wanted.is_empty() => bypass::found(),
                    _ => None,
                };
                self.report.tell(done.and_then(|()| bypassed().map_or(Ok(wanted.len()), Err)));
            }
        }
        self.release().await;
        drop(released);
        follows.drain.reached(Phase::Cut).await;
        for entrance in &self.rules.entrances {
            // Err: somebody else took it away.
            let _ = address::take(entrance.ip());
        }
    }

    /// Brings the rules to what is wanted, and renews them if that is due.
    async fn follow(&mut self, wanted: &Captured, due: bool) -> Result<(), String> {
        let same = self.applied.as_ref().is_some_and(|applied| Arc::ptr_eq(applied, wanted));
        if wanted.is_empty() {
            if !same {
                nft::run(&rules::remove()).await?;
                self.applied = Some(Arc::clone(wanted));
            }
            return Ok(());
        }
        if !self.serves || same && !due {
            return Ok(());
        }
        // Each time, in case somebody took it away: connections would be led nowhere.
        for entrance in self.rules.entrances.iter().filter(|to| wanted.iter().any(|of| of.is_ipv4() == to.is_ipv4())) {
            address::put(entrance.ip())?;
        }
        // Where it fails, somebody has removed our table: `nft flush ruleset` is usual when a firewall starts anew.
        if same && nft::run(&self.rules.beat()).await.is_ok() {
            return Ok(());
        }
        self.applied = None;
        nft::run(&self.rules.whole(wanted)).await?;
        self.applied = Some(Arc::clone(wanted));
        info!(services = wanted.len(), "connections to Services with routes are captured");
        Ok(())
    }

    /// New connections go elsewhere from now on; where the operator wants it so, nowhere.
    async fn release(&mut self) {
        let text = if self.rules.fail_closed { Rules::stop() } else { rules::remove() };
        let captures = self.applied.take().is_some_and(|applied| !applied.is_empty());
        match nft::run(&text).await {
            Err(error) if captures => warn!("captured connections are refused until the rules time out: {error}"),
            _ => {}
        }
    }
}

/// Binds an address that need not be there yet.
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
