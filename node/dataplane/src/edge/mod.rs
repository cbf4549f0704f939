//! The edge: accepts client connections, terminates TLS and HTTP, and hands every request to the proxy.
//!
//! [`Edge::start`] is the entry point. One acceptor thread owns the listening sockets ([`listen`]) and hands each
//! connection to the least loaded worker thread ([`worker_thread`]). Every worker has its own runtime, timers,
//! upstream connections and tunnel connections.

mod accept;
mod adopt;
mod bound;
mod captured;
mod client_trust;
mod config;
mod first_byte;
mod flood_limit;
mod flows;
mod frontends;
mod handshake;
mod held_syns;
mod http2;
mod http3;
mod layer4;
mod listen;
mod pod_revocation;
mod pod_share;
mod pod_tcp;
mod pod_udp;
mod pods;
mod proxy_protocol;
mod report;
mod responses;
mod serve;
mod sniff;
mod sockets;
mod stats;
mod stream_slots;
mod streams;
mod tls;
mod udp;
mod windows;
mod worker;
mod worker_thread;

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;

use futures_util::future::BoxFuture;
use meshgate_core::snapshot::SnapshotId;
use meshgate_identity::KeyStore;
use meshgate_runtime::drain::Drain;
use meshgate_runtime::shares::Shares;
use meshgate_runtime::watchdog::{Heartbeat, LivenessCheck, Watchdog};
use meshgate_tunnel::TunnelWorker;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::proxy::{PodHost, ProxyContext};
use accept::Dispatcher;
use listen::Listeners;
use tls::Certificates;
use worker::Shared;
use worker_thread::TunnelPart;

pub use captured::CaptureSockets;
pub use config::{EdgeConfig, MAX_CONNECTIONS, MAX_FLOWS};
pub use report::{BindError, BoundListener, LiveReport};
pub use sockets::SocketStore;
pub use stats::EdgeStats;

/// Name of the thread that owns the listening sockets.
const ACCEPTOR: &str = "edge-accept";

/// The edge's dependencies.
pub struct EdgeDeps {
    /// Signals that the proxy's table was replaced.
    pub table_changed: watch::Receiver<SnapshotId>,
    /// Private keys of listeners.
    pub keys: Arc<KeyStore>,
    /// The proxy, which handles requests and holds the table.
    pub proxy: Arc<ProxyContext>,
    /// Listening sockets that were opened before the start.
    pub sockets: SocketStore,
    /// The sockets that receive captured connections from this node's pods.
    pub entrance: CaptureSockets,
    /// The shutdown phase.
    pub drain: Drain,
    /// Watches the runtime of every edge thread.
    pub watchdog: Watchdog,
}

/// A running edge.
pub struct Edge {
    /// The state of the listeners, updated after every table change.
    pub live: watch::Receiver<LiveReport>,
    /// Connection counters.
    pub stats: Arc<EdgeStats>,
    /// Liveness of the edge's threads.
    pub vitals: LivenessCheck,
    /// Resolves when the edge has shut down. Dropping it closes all connections at once.
    pub run: BoxFuture<'static, ()>,
}

impl Edge {
    /// Starts the threads. Sockets are bound as soon as a table requires them.
    ///
    /// # Errors
    /// A thread or a runtime cannot be created.
    pub fn start(config: EdgeConfig, deps: EdgeDeps) -> io::Result<Edge> {
        Edge::start_workers(config, deps, Vec::new())
    }

    /// Like [`Edge::start`], and each worker thread also runs one of `tunnel`, with a copy of `host` for its inbound
    /// streams. Those threads outlive [`Edge::run`], and end at [`Phase::Cut`](meshgate_runtime::drain::Phase::Cut).
    ///
    /// # Errors
    /// A thread or a runtime cannot be created.
    pub fn start_with_tunnel(
        config: EdgeConfig,
        deps: EdgeDeps,
        tunnel: Vec<TunnelWorker>,
        host: &PodHost,
    ) -> io::Result<Edge> {
        let parts = tunnel.into_iter().map(|worker| TunnelPart { worker, host: host.for_another_thread() });
        Edge::start_workers(config, deps, parts.collect())
    }

    fn start_workers(config: EdgeConfig, deps: EdgeDeps, tunnel: Vec<TunnelPart>) -> io::Result<Edge> {
        let migration = tunnel.first().map(|part| part.worker.tunnel().migration()).unwrap_or_default();
        let (threads, mut tunnel) = (config.worker_threads(), tunnel.into_iter());
        let shared = Shared {
            stream_shares: Shares::new(config.max_connections),
            config: Arc::new(config),
            proxy: deps.proxy,
            certificates: Arc::new(Certificates::new(deps.keys)),
            stats: Arc::default(),
            frontends: Arc::default(),
            table_changed: deps.table_changed.clone(),
            drain: deps.drain,
            handover: deps.sockets.handover.clone(),
            migration,
            watchdog: deps.watchdog,
            abandoned: CancellationToken::new(),
        };
        // Stops the threads if one of them fails to start, or when `run` is dropped.
        let guard = shared.abandoned.clone().drop_guard();
        let (alive, ended) = mpsc::channel(1);
        let (mut workers, mut joins, mut vitals) = (Vec::new(), Vec::new(), LivenessCheck::default());
        for index in 0..threads {
            let (worker, join) =
                worker_thread::start(index, shared.clone(), tunnel.next(), alive.clone(), &mut vitals)?;
            workers.push(worker);
            joins.extend(join);
        }
        let (report, live) = watch::channel(LiveReport::default());
        let stats = Arc::clone(&shared.stats);
        let pulse = shared.watchdog.watch(ACCEPTOR);
        vitals.add(&pulse);
        let dispatcher = Dispatcher::new(shared.clone(), workers);
        let listeners = Listeners::new(shared, deps.sockets, deps.entrance, dispatcher, report);
        joins.push(start_acceptor(listeners, deps.table_changed, alive, pulse)?);
        Ok(Edge { live, stats, vitals, run: Box::pin(end(guard, ended, joins)) })
    }
}

/// Starts the thread that owns the listening sockets.
fn start_acceptor(
    listeners: Listeners,
    changed: watch::Receiver<SnapshotId>,
    alive: mpsc::Sender<()>,
    pulse: Heartbeat,
) -> io::Result<JoinHandle<()>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::Builder::new().name(ACCEPTOR.to_owned()).spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                () = listeners.run(changed) => {}
                never = pulse.respond() => match never {},
            }
        });
        drop(runtime);
        drop(alive);
    })
}

/// Waits until all clients are gone, and for the threads that end with them.
async fn end(guard: DropGuard, mut ended: mpsc::Receiver<()>, joins: Vec<JoinHandle<()>>) {
    // Nothing is ever sent. This returns when the last thread drops its sender.
    let _ = ended.recv().await;
    for join in joins {
        let name = join.thread().name().unwrap_or("edge").to_owned();
        if join.join().is_err() {
            tracing::error!(thread = name, "edge thread panicked");
        }
    }
    guard.disarm();
}
