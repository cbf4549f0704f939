//! Runs a worker: a thread with its own runtime, timers and upstream connections, which serves what the acceptor
//! puts in its queue.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::migration::Arrival;
use meshgate_runtime::timer;
use meshgate_runtime::watchdog::{Heartbeat, LivenessCheck};
use meshgate_tunnel::TunnelWorker;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio_util::task::TaskTracker;

use super::adopt::{self, AdoptedConnection};
use super::bound::Accepted;
use super::captured::serve_captured;
use super::http3::{self, Http3Socket};
use super::pod_tcp::{self, Opening};
use super::pod_udp;
use super::serve::serve;
use super::udp::{self, UdpListenerSocket};
use super::worker::{Shared, Worker};
use crate::proxy::{LocalState, PodHost};

/// Connections that may be queued for a worker.
const QUEUE: usize = 1024;

/// Maximum concurrent TLS handshakes on a worker.
const HANDSHAKES: usize = 256;

/// The pause between ticks while the table keeps changing, or certificates wait to be verified again.
const BUSY_PAUSE: Duration = Duration::from_millis(250);

/// The longest pause between ticks. The watchdog asks for a heartbeat more often, so it seldom passes.
const IDLE_PAUSE: Duration = Duration::from_millis(1250);

/// An item in a worker's queue.
pub(super) enum Work {
    /// A connection.
    Connection(Accepted),
    /// A connection of an enrolled pod that waits for its verdict.
    Held(Opening),
    /// A connection of an earlier process.
    Adopted(AdoptedConnection),
    /// A connection or flow that came to an earlier process through the tunnel.
    AdoptedInbound(Box<Arrival>),
    /// The socket of a UDP listener.
    Datagrams(UdpListenerSocket),
    /// An enrolled pod's UDP.
    PodDatagrams(pod_udp::PodDatagrams),
    /// An HTTP/3 socket.
    Http3(Http3Socket),
}

/// The acceptor's handle to a worker.
pub(super) struct WorkerHandle {
    /// The worker's queue. Dropping it tells the worker that no more work will come.
    pub queue: mpsc::Sender<Work>,
    /// The worker's count of open connections.
    pub load: Arc<AtomicUsize>,
}

/// A worker's part of the tunnel.
pub(super) struct TunnelPart {
    /// Its connections to other nodes.
    pub worker: TunnelWorker,
    /// Serves the streams that arrive on this thread.
    pub host: PodHost,
}

/// Starts a worker thread and adds it to `vitals`. The thread drops `alive` when its queue is closed and all connections
/// have ended, or at [`Phase::Cut`]. Without `tunnel` it then exits, and its handle is returned. Otherwise it serves other
/// nodes until that phase.
///
/// # Errors
/// The thread or its runtime cannot be created.
pub(super) fn start(
    index: usize,
    shared: Shared,
    tunnel: Option<TunnelPart>,
    alive: mpsc::Sender<()>,
    vitals: &mut LivenessCheck,
) -> io::Result<(WorkerHandle, Option<JoinHandle<()>>)> {
    let (queue, incoming) = mpsc::channel(QUEUE);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let name = format!("edge-{index}");
    let pulse = shared.watchdog.watch(&name);
    vitals.add(&pulse);
    let until_exit = tunnel.is_none().then(|| alive.clone());
    let is_joined = until_exit.is_some();
    let thread = std::thread::Builder::new().name(name).spawn(move || {
        runtime.block_on(run(shared, incoming, tunnel, alive, pulse));
        drop(runtime);
        drop(until_exit);
    })?;
    Ok((WorkerHandle { queue, load: Arc::default() }, is_joined.then_some(thread)))
}

async fn run(
    shared: Shared,
    mut incoming: mpsc::Receiver<Work>,
    tunnel: Option<TunnelPart>,
    alive: mpsc::Sender<()>,
    pulse: Heartbeat,
) {
    let worker = Arc::new(Worker {
        local: Arc::new(LocalState::new(Arc::clone(&shared.proxy))),
        config: shared.config,
        certificates: shared.certificates,
        stats: shared.stats,
        frontends: shared.frontends,
        table_changed: shared.table_changed,
        stream_shares: shared.stream_shares,
        handshakes: Semaphore::new(HANDSHAKES),
        handover: shared.handover,
        migration: shared.migration,
        leaving: AtomicBool::new(false),
    });
    let connections = TaskTracker::new();
    let inbound = tunnel.as_ref().map(|part| (part.worker.tunnel(), Arc::new(part.host.clone())));
    let serve_all = async {
        while let Some(work) = incoming.recv().await {
            let worker = Arc::clone(&worker);
            match work {
                Work::Connection(accepted) if accepted.bound.captures => match accepted.bound.pod.clone() {
                    Some(pod) => drop(connections.spawn(pod_tcp::serve_accepted(worker, pod, accepted))),
                    None => drop(connections.spawn(serve_captured(worker, accepted))),
                },
                Work::Connection(accepted) => drop(connections.spawn(serve(worker, accepted))),
                Work::Held(opening) => drop(connections.spawn(pod_tcp::serve_held(worker, opening))),
                Work::Adopted(adopted) => drop(connections.spawn(adopt::serve(worker, adopted))),
                Work::AdoptedInbound(arrival) => {
                    if let Some((tunnel, host)) = inbound.clone() {
                        connections.spawn(tunnel.adopt_inbound(host, *arrival));
                    }
                }
                Work::Datagrams(socket) => {
                    drop(connections.spawn(udp::serve(worker, socket, connections.clone())));
                }
                Work::PodDatagrams(pod) => drop(connections.spawn(pod_udp::serve(worker, pod, shared.drain.clone()))),
                Work::Http3(quic) => drop(connections.spawn(http3::serve(worker, quic, connections.clone()))),
            }
        }
        connections.close();
        connections.wait().await;
    };
    let clients = async {
        tokio::select! {
            () = serve_all => {}
            () = leave(&shared.drain, &worker) => {}
            () = shared.drain.reached(Phase::Cut) => {}
        }
        drop(alive);
    };
    // A task of its own, so that its events do not poll everything else here.
    let mut peers: JoinSet<()> = tunnel.into_iter().map(|part| part.run(shared.drain.clone())).collect();
    tokio::select! {
        _ = async { tokio::join!(clients, peers.join_next()) } => {}
        () = tick(&worker, &pulse) => {}
        () = shared.abandoned.cancelled() => {}
    }
}

impl TunnelPart {
    async fn run(self, drain: Drain) {
        let maintenance = self.host.maintain();
        let running = async {
            if let Err(error) = self.worker.run(Arc::new(self.host), drain.clone()).await {
                tracing::error!(%error, "a worker thread cannot run the tunnel; the tunnel's own thread takes its streams");
            }
            // A thread without connections of its own still serves the streams that it has adopted.
            drain.reached(Phase::Cut).await;
        };
        tokio::select! {
            () = running => {}
            () = maintenance => {}
        }
    }
}

/// Sets [`Worker::leaving`] while this process is passive, and when shutdown begins. Never returns.
async fn leave(drain: &Drain, worker: &Worker) {
    while drain.phase() == Phase::Serving {
        let active = worker.handover.is_active();
        worker.leaving.store(!active, Ordering::Relaxed);
        tokio::select! {
            () = drain.reached(Phase::Lead) => break,
            () = worker.handover.becomes(!active) => {}
        }
    }
    worker.leaving.store(true, Ordering::Relaxed);
    std::future::pending::<()>().await;
}

/// Fires the thread's deadlines, applies each new table to its open connections, and sends its heartbeats.
async fn tick(worker: &Worker, pulse: &Heartbeat) {
    let (local, mut table_changed) = (&worker.local, worker.table_changed.clone());
    let mut has_changed = false;
    loop {
        local.tick();
        pulse.beat();
        let is_busy = std::mem::take(&mut has_changed) || local.has_unverified_certificates();
        let pause = match is_busy {
            // Open connections must meet a new table soon.
            true if local.timer.has_deadlines() => timer::TICK,
            true => BUSY_PAUSE,
            false => IDLE_PAUSE,
        };
        tokio::select! {
            () = local.timer.due(pause) => {}
            () = pulse.asked() => {}
            Ok(()) = table_changed.changed(), if !is_busy => has_changed = true,
        }
    }
}
