//! A worker: one thread with a runtime, timers and upstream connections of its own.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;

use meshgate_core::snapshot::HeadId;
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::watchdog::{LOOK, Pulse, Vitals, Watchdog};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::EdgeConfig;
use super::accept::Accepted;
use super::captured::{Frontends, serve_captured};
use super::http3::{self, Quic};
use super::serve::serve;
use super::stats::EdgeStats;
use super::tls::Certificates;
use super::udp::{self, Datagrams};
use crate::proxy::{Local, ProxyContext};

/// Connections that wait for a worker.
const QUEUE: usize = 1024;

/// TLS handshakes at the same time on a worker.
const HANDSHAKES: usize = 256;

/// What all threads of the edge share.
#[derive(Clone)]
pub struct Shared {
    /// Limits and times.
    pub config: Arc<EdgeConfig>,
    /// What requests are handed to.
    pub proxy: Arc<ProxyContext>,
    /// What TLS clients are shown.
    pub certificates: Arc<Certificates>,
    /// Counters.
    pub stats: Arc<EdgeStats>,
    /// Who serves captured connections.
    pub frontends: Arc<Frontends>,
    /// Says that the proxy's table was swapped.
    pub table_changed: watch::Receiver<HeadId>,
    /// When to stop.
    pub drain: Drain,
    /// The owner is gone.
    pub abandoned: CancellationToken,
    /// To be told of every runtime.
    pub watchdog: Watchdog,
}

/// What the connections of one thread share.
pub struct Worker {
    /// Limits and times.
    pub config: Arc<EdgeConfig>,
    /// This thread's share of the proxy.
    pub local: Arc<Local>,
    /// What TLS clients are shown.
    pub certificates: Arc<Certificates>,
    /// Counters.
    pub stats: Arc<EdgeStats>,
    /// Who serves captured connections.
    pub frontends: Arc<Frontends>,
    /// Says that the proxy's table was swapped.
    pub table_changed: watch::Receiver<HeadId>,
    /// Places for handshakes.
    pub handshakes: Semaphore,
    /// The process is about to end: clients shall take their next request elsewhere.
    pub leaving: AtomicBool,
}

/// What a worker is given.
pub enum Work {
    /// A connection.
    Connection(Accepted),
    /// A socket whose datagrams it reads from now on.
    Datagrams(Datagrams),
    /// A socket on which it speaks HTTP/3 from now on.
    Http3(Quic),
}

/// How the acceptor sees a worker.
pub struct WorkerHandle {
    /// Takes work. Dropped: no more will come.
    pub queue: mpsc::Sender<Work>,
    /// Its open connections.
    pub load: Arc<AtomicUsize>,
}

/// Starts a worker's thread. It ends when no more connections can come and all have ended, or at
/// the cut. `alive` is dropped at its end; `vitals` tell
/// whether it runs.
///
/// # Errors
/// No thread, or no runtime.
pub fn start(
    index: usize,
    shared: Shared,
    alive: mpsc::Sender<()>,
    vitals: &mut Vitals,
) -> io::Result<(WorkerHandle, JoinHandle<()>)> {
    let (queue, incoming) = mpsc::channel(QUEUE);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let name = format!("edge-{index}");
    let pulse = shared.watchdog.watch(&name);
    vitals.add(&pulse);
    let thread = std::thread::Builder::new().name(name).spawn(move || {
        runtime.block_on(run(shared, incoming, pulse));
        drop(runtime);
        drop(alive);
    })?;
    Ok((WorkerHandle { queue, load: Arc::default() }, thread))
}

async fn run(shared: Shared, mut incoming: mpsc::Receiver<Work>, pulse: Pulse) {
    let worker = Arc::new(Worker {
        local: Arc::new(Local::new(Arc::clone(&shared.proxy))),
        config: shared.config,
        certificates: shared.certificates,
        stats: shared.stats,
        frontends: shared.frontends,
        table_changed: shared.table_changed,
        handshakes: Semaphore::new(HANDSHAKES),
        leaving: AtomicBool::new(false),
    });
    let connections = TaskTracker::new();
    let serve_all = async {
        while let Some(work) = incoming.recv().await {
            let worker = Arc::clone(&worker);
            match work {
                Work::Connection(accepted) if accepted.bound.captures => {
                    drop(connections.spawn(serve_captured(worker, accepted)));
                }
                Work::Connection(accepted) => drop(connections.spawn(serve(worker, accepted))),
                Work::Datagrams(socket) => {
                    drop(connections.spawn(udp::serve(worker, socket, connections.clone())));
                }
                Work::Http3(quic) => drop(connections.spawn(http3::serve(worker, quic, connections.clone()))),
            }
        }
        connections.close();
        connections.wait().await;
    };
    tokio::select! {
        () = serve_all => {}
        () = tick(&worker.local, &pulse) => {}
        () = leave(&shared.drain, &worker) => {}
        () = shared.drain.reached(Phase::Cut) => {}
        () = shared.abandoned.cancelled() => {}
    }
}

/// Notes that the process is about to end; never returns.
async fn leave(drain: &Drain, worker: &Worker) {
    drain.reached(Phase::Lead).await;
    worker.leaving.store(true, Ordering::Relaxed);
    std::future::pending::<()>().await;
}

async fn tick(local: &Local, pulse: &Pulse) {
    loop {
        local.tick();
        pulse.beat();
        local.timer.due(LOOK).await;
    }
}
