//! The edge: where traffic from outside ends. Accepts, speaks TLS and HTTP, and hands every
//! request to the proxy.
//!
//! Way in: [`Edge::start`]. One acceptor thread owns the listening sockets ([`listen`]) and hands
//! connections to the least loaded of the worker threads ([`worker`]), each of which has a
//! runtime, timers and upstream connections of its own.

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

/// Connections a process accepts at the same time; what comes beyond is closed at once.
pub const MAX_CONNECTIONS: usize = 16_384;

/// UDP flows of a process at the same time: each takes a socket.
pub const MAX_FLOWS: usize = 8_192;

/// What the edge must know at its start.
#[derive(Clone, Debug)]
pub struct EdgeConfig {
    /// n of the loopback mode: Gateway g listens on 127.n.g.1. `None`: no loopback Gateways here.
    pub node_number: Option<u8>,
    /// The node's own addresses, for Gateways that have ports of it.
    pub node_addresses: Vec<IpAddr>,
    /// Worker threads; 0 is one a core.
    pub threads: usize,
    /// Where a port below 1024 may not be bound, it is bound at port + this; 0: report an error.
    pub port_offset_below_1024: u16,
    /// Connections at the same time.
    pub max_connections: usize,
    /// UDP flows at the same time. Where there are more, questions make room for others.
    pub max_flows: usize,
    /// From the first byte of a request's head to its last.
    pub header_timeout: Duration,
    /// How long a connection may be idle between requests.
    pub idle_timeout: Duration,
    /// From accept to the end of the TLS handshake.
    pub handshake_timeout: Duration,
    /// How long a connection whose listener closes may take to begin its first request: it was
    /// taken from the listener's queue, or its client has only just connected.
    pub last_words: Duration,
    /// How long an HTTP/1 client that has closed its side is served without a byte going out.
    pub half_closed: Duration,
    /// HTTP/3 is spoken on the UDP port beside each HTTPS port. A UDP listener has the port for itself.
    pub http3: bool,
    /// Proxies in front of this one, whose forwarded headers are believed and continued.
    pub trusted_proxies: Arc<[Cidr]>,
    /// Load balancers that begin every connection with a header of the PROXY protocol.
    pub proxy_protocol_from: Arc<[Cidr]>,
}

impl EdgeConfig {
    /// The ranges of trusted hops, if the client is one; `ranges` are those of its Gateway.
    fn trusts(&self, ranges: Option<&Arc<[Cidr]>>, client: IpAddr) -> Option<Arc<[Cidr]>> {
        let ranges = ranges.unwrap_or(&self.trusted_proxies);
        ranges.iter().any(|range| range.contains(client)).then(|| Arc::clone(ranges))
    }

    /// What clients of an HTTPS port are told of HTTP/3 (RFC 7838).
    fn alternative(&self, bound: &accept::Bound) -> Option<HeaderValue> {
        if !self.http3 || bound.protocol != Protocol::Https {
            return None;
        }
        // Where a low port could not be had, clients come to the one in its place.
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

/// The thread that owns the listening sockets.
const ACCEPTOR: &str = "edge-accept";

/// What the edge works with.
pub struct EdgeDeps {
    /// Says that the proxy's table was swapped.
    pub table_changed: watch::Receiver<HeadId>,
    /// Private keys of listeners.
    pub keys: Arc<KeyStore>,
    /// What requests are handed to; holds the table.
    pub proxy: Arc<ProxyContext>,
    /// Listening sockets that were opened before the start.
    pub sockets: SocketStore,
    /// Where connections to Services are led to, on their way from pods of this node.
    pub entrance: Entrance,
    /// When to stop.
    pub drain: Drain,
    /// Every thread's runtime is announced to it.
    pub watchdog: Watchdog,
}

/// What is live on this peer, for the acknowledgement to the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LiveReport {
    /// The head whose sockets these are.
    pub head: HeadId,
    /// Sockets that listen.
    pub bound: Vec<BoundListener>,
    /// What the table wants and this node can't give.
    pub errors: Vec<BindError>,
    /// Certificates whose private key is not here: their listeners show what they showed before.
    pub missing_keys: Vec<Key>,
}

/// A socket that listens.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BoundListener {
    /// The Gateway.
    pub gateway: Key,
    /// The logical port.
    pub port: u16,
    /// What is spoken.
    pub protocol: Protocol,
    /// The real address.
    pub address: SocketAddr,
}

/// A socket that can't be had.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BindError {
    /// The Gateway.
    pub gateway: Key,
    /// The logical port.
    pub port: u16,
    /// Where it should have been; `None` where the Gateway has no address on this node.
    pub address: Option<SocketAddr>,
    /// What is wrong and what to check.
    pub message: String,
}

/// A running edge.
pub struct Edge {
    /// What is live; changes after every table change.
    pub live: watch::Receiver<LiveReport>,
    /// Counters of connections.
    pub stats: Arc<EdgeStats>,
    /// Whether its threads run.
    pub vitals: Vitals,
    /// Ends when the edge has ended (drained, or cut). Dropping it cuts at once.
    pub run: BoxFuture<'static, ()>,
}

impl Edge {
    /// Starts the threads. Sockets are bound from the first table on.
    ///
    /// # Errors
    /// A thread or a runtime can't be made.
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
        // Cancels where a thread can't be started, and when `run` is dropped.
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

/// The thread that owns the listening sockets.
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

/// Waits for the threads' ends.
async fn end(guard: DropGuard, mut ended: mpsc::Receiver<()>, joins: Vec<JoinHandle<()>>) {
    // Nothing is sent: it ends when the last thread drops its sender.
    let _ = ended.recv().await;
    for join in joins {
        let name = join.thread().name().unwrap_or("edge").to_owned();
        if join.join().is_err() {
            tracing::error!(thread = name, "a thread of the edge had panicked");
        }
    }
    drop(guard);
}
