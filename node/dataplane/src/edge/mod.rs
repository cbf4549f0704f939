//! The edge: accepts client connections, terminates TLS and HTTP, and hands every request to the proxy.
//!
//! [`Edge::start`] is the entry point. One acceptor thread owns the listening sockets ([`listen`]) and hands each
//! connection to the least loaded worker thread ([`worker`]). Every worker has its own runtime, timers and upstream
//! connections.

mod accept;
mod captured;
mod flows;
mod guard;
mod http2;
mod http3;
mod layer4;
mod listen;
mod proxied;
mod responses;
mod serve;
mod sniff;
mod sockets;
mod stats;
mod streams;
mod tls;
mod udp;
mod worker;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::HeaderValue;
use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::{HeadId, Key, Protocol};
use meshgate_identity::KeyStore;
use meshgate_runtime::drain::Drain;
use meshgate_runtime::timer;
use meshgate_runtime::watchdog::{LOOK, Pulse, Vitals, Watchdog};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::proxy::ProxyContext;
use accept::Dispatcher;
use listen::Listeners;
use tls::Certificates;
use worker::Shared;

pub use captured::Entrance;
pub use sockets::SocketStore;
pub use stats::EdgeStats;

/// Default limit of concurrent connections per process. Further connections are closed at once.
pub const MAX_CONNECTIONS: usize = 16_384;

/// Default limit of concurrent UDP flows per process. Each flow uses a socket.
pub const MAX_FLOWS: usize = 8_192;

/// The edge's settings, fixed at startup.
#[derive(Clone, Debug)]
pub struct EdgeConfig {
    /// The node's number n in loopback mode, where Gateway g listens on 127.n.g.1. `None` disables loopback Gateways.
    pub node_number: Option<u8>,
    /// The node's own addresses, for Gateways that listen on node ports.
    pub node_addresses: Vec<IpAddr>,
    /// Number of worker threads; 0 means one per core.
    pub threads: usize,
    /// Added to a port below 1024 if binding it is denied; 0 reports an error instead.
    pub port_offset_below_1024: u16,
    /// Maximum concurrent connections.
    pub max_connections: usize,
    /// Maximum concurrent UDP flows. At the limit, flows that are not established are evicted.
    pub max_flows: usize,
    /// Timeout from the first byte of a request head to its last.
    pub header_timeout: Duration,
    /// How long a connection may be idle between requests.
    pub idle_timeout: Duration,
    /// Timeout from accept to the end of the TLS handshake.
    pub handshake_timeout: Duration,
    /// Grace period for a connection to begin its first request after its listener closed. Such a connection came from
    /// the accept queue, or its client has only just connected.
    pub last_words: Duration,
    /// How long an HTTP/1 client that has half-closed its connection is served while nothing is written to it.
    pub half_closed: Duration,
    /// Serve HTTP/3 on the same UDP port as each HTTPS port, unless a UDP listener uses that port.
    pub http3: bool,
    /// Proxies in front of this one, whose forwarding headers are trusted and appended to.
    pub trusted_proxies: Arc<[Cidr]>,
    /// Load balancers that begin every connection with a PROXY protocol header.
    pub proxy_protocol_from: Arc<[Cidr]>,
}

impl EdgeConfig {
    /// Returns the trusted proxy ranges if the client is in one. The Gateway's `ranges` override the global ones.
    fn trusts(&self, ranges: Option<&Arc<[Cidr]>>, client: IpAddr) -> Option<Arc<[Cidr]>> {
        let ranges = ranges.unwrap_or(&self.trusted_proxies);
        ranges.iter().any(|range| range.contains(client)).then(|| Arc::clone(ranges))
    }

    /// Returns the `Alt-Svc` value that advertises HTTP/3 to clients of an HTTPS port (RFC 7838).
    fn alternative(&self, bound: &accept::Bound) -> Option<HeaderValue> {
        if !self.http3 || bound.protocol != Protocol::Https {
            return None;
        }
        // If a privileged port was bound at an offset, clients connect to the offset port.
        let moved = bound.port.checked_add(self.port_offset_below_1024) == Some(bound.address.port());
        let port = if moved { bound.address.port() } else { bound.port };
        HeaderValue::try_from(format!("h3=\":{port}\"; ma=86400")).ok()
    }
}

impl Default for EdgeConfig {
    fn default() -> Self {
        EdgeConfig {
            node_number: None,
            node_addresses: Vec::new(),
            threads: 0,
            port_offset_below_1024: 0,
            max_connections: MAX_CONNECTIONS,
            max_flows: MAX_FLOWS,
            header_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(75),
            handshake_timeout: Duration::from_secs(10),
            last_words: Duration::from_secs(1),
            half_closed: Duration::from_secs(5),
            http3: false,
            trusted_proxies: Arc::default(),
            proxy_protocol_from: Arc::default(),
        }
    }
}

/// Name of the thread that owns the listening sockets.
const ACCEPTOR: &str = "edge-accept";

/// The edge's dependencies.
pub struct EdgeDeps {
    /// Signals that the proxy's table was replaced.
    pub table_changed: watch::Receiver<HeadId>,
    /// Private keys of listeners.
    pub keys: Arc<KeyStore>,
    /// The proxy, which handles requests and holds the table.
    pub proxy: Arc<ProxyContext>,
    /// Listening sockets that were opened before the start.
    pub sockets: SocketStore,
    /// The sockets that receive captured connections from this node's pods.
    pub entrance: Entrance,
    /// The shutdown phase.
    pub drain: Drain,
    /// Watches the runtime of every edge thread.
    pub watchdog: Watchdog,
}

/// The state of this peer's listeners, which it acknowledges to the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LiveReport {
    /// The snapshot that this report is about.
    pub head: HeadId,
    /// The sockets that are listening.
    pub bound: Vec<BoundListener>,
    /// The sockets that the table requires but this node could not bind.
    pub errors: Vec<BindError>,
    /// Certificates whose private key has not arrived. Their listeners keep serving the previous certificate.
    pub missing_keys: Vec<Key>,
}

/// A listening socket.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BoundListener {
    /// The Gateway.
    pub gateway: Key,
    /// The port as the Gateway declares it.
    pub port: u16,
    /// The listener's protocol.
    pub protocol: Protocol,
    /// The address that is actually bound.
    pub address: SocketAddr,
}

/// A socket that could not be bound.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BindError {
    /// The Gateway.
    pub gateway: Key,
    /// The port as the Gateway declares it.
    pub port: u16,
    /// The address that failed; `None` if the Gateway has no address on this node.
    pub address: Option<SocketAddr>,
    /// The error, with a hint for the operator.
    pub message: String,
}

/// A running edge.
pub struct Edge {
    /// The state of the listeners, updated after every table change.
    pub live: watch::Receiver<LiveReport>,
    /// Connection counters.
    pub stats: Arc<EdgeStats>,
    /// Liveness of the edge's threads.
    pub vitals: Vitals,
    /// Resolves when the edge has shut down. Dropping it closes all connections at once.
    pub run: BoxFuture<'static, ()>,
}

impl Edge {
    /// Starts the threads. Sockets are bound as soon as a table requires them.
    ///
    /// # Errors
    /// A thread or a runtime cannot be created.
    pub fn start(config: EdgeConfig, deps: EdgeDeps) -> io::Result<Edge> {
        let threads = match config.threads {
            0 => std::thread::available_parallelism().map_or(1, NonZeroUsize::get),
            threads => threads,
        };
        let shared = Shared {
            config: Arc::new(config),
            proxy: deps.proxy,
            certificates: Arc::new(Certificates::new(deps.keys)),
            stats: Arc::default(),
            frontends: Arc::default(),
            table_changed: deps.table_changed.clone(),
            drain: deps.drain,
            watchdog: deps.watchdog,
            abandoned: CancellationToken::new(),
        };
        // Stops the threads if one of them fails to start, or when `run` is dropped.
        let guard = shared.abandoned.clone().drop_guard();
        let (alive, ended) = mpsc::channel(1);
        let (mut workers, mut joins, mut vitals) = (Vec::new(), Vec::new(), Vitals::default());
        for index in 0..threads {
            let (worker, join) = worker::start(index, shared.clone(), alive.clone(), &mut vitals)?;
            workers.push(worker);
            joins.push(join);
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
    changed: watch::Receiver<HeadId>,
    alive: mpsc::Sender<()>,
    pulse: Pulse,
) -> io::Result<JoinHandle<()>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::Builder::new().name(ACCEPTOR.to_owned()).spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                () = listeners.run(changed) => {}
                never = pulse.keep(timer::every(LOOK)) => match never {},
            }
        });
        drop(runtime);
        drop(alive);
    })
}

/// Waits for all threads to exit.
async fn end(guard: DropGuard, mut ended: mpsc::Receiver<()>, joins: Vec<JoinHandle<()>>) {
    // Nothing is ever sent. This returns when the last thread drops its sender.
    let _ = ended.recv().await;
    for join in joins {
        let name = join.thread().name().unwrap_or("edge").to_owned();
        if join.join().is_err() {
            tracing::error!(thread = name, "edge thread panicked");
        }
    }
    drop(guard);
}
