//! The state that connections share: per process ([`Shared`]) and per worker thread ([`Worker`]).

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

/// Connections that may be queued for a worker.
const QUEUE: usize = 1024;

/// Maximum concurrent TLS handshakes on a worker.
const HANDSHAKES: usize = 256;

/// The state shared by all threads of the edge.
#[derive(Clone)]
pub struct Shared {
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
    pub table_changed: watch::Receiver<HeadId>,
    /// The shutdown phase.
    pub drain: Drain,
    /// Cancelled when the edge's owner drops it, which stops all threads.
    pub abandoned: CancellationToken,
    /// Watches the runtime of every edge thread.
    pub watchdog: Watchdog,
}

/// The state shared by the connections of one worker thread.
pub struct Worker {
    /// Limits and timeouts.
    pub config: Arc<EdgeConfig>,
    /// This thread's proxy state.
    pub local: Arc<Local>,
    /// The listeners' TLS configurations.
    pub certificates: Arc<Certificates>,
    /// Counters.
    pub stats: Arc<EdgeStats>,
    /// The frontends of captured connections.
    pub frontends: Arc<Frontends>,
    /// Signals that the proxy's table was replaced.
    pub table_changed: watch::Receiver<HeadId>,
    /// Limits concurrent TLS handshakes.
    pub handshakes: Semaphore,
    /// Shutdown has begun, so clients should send their next request elsewhere.
    pub leaving: AtomicBool,
}

/// An item in a worker's queue.
pub enum Work {
    /// A connection.
    Connection(Accepted),
    /// The socket of a UDP listener.
    Datagrams(Datagrams),
    /// An HTTP/3 socket.
    Http3(Quic),
}

/// The acceptor's handle to a worker.
pub struct WorkerHandle {
    /// The worker's queue. Dropping it tells the worker that no more work will come.
    pub queue: mpsc::Sender<Work>,
    /// The worker's count of open connections.
    pub load: Arc<AtomicUsize>,
}

/// Starts a worker thread and adds it to `vitals`. The thread exits when its queue is closed and all connections have
/// ended, or at [`Phase::Cut`]. It then drops `alive`.
///
/// # Errors
/// The thread or its runtime cannot be created.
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

/// Sets [`Worker::leaving`] when shutdown begins. Never returns.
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
