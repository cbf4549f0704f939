//! The tunnel between two nodes: QUIC, mutually authenticated, one stream a request or connection. Where UDP is
//! blocked, its packets travel over TCP (`tcp`).
//!
//! A stream opens with a header; the hosting peer answers `accepted` before it writes a byte to
//! the pod, or refuses, and then the sender picks again.
//!
//! [`Tunnel::bind`] gives a handle, gossip's channel and a runner. The runner drives every QUIC
//! connection on a runtime of its own; handles and the streams they open work on any.

mod class;
mod client;
mod codec;
mod door;
mod endpoint;
mod flow;
mod frame;
mod gossip;
mod hearing;
mod host;
mod metrics;
mod peers;
mod raw;
mod runner;
mod speakers;
mod stream;
mod tcp;
mod types;

use std::any::Any;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use http::{Request, Response};
use meshgate_core::snapshot::{AppProtocol, HeadId, Key};
use meshgate_http::relay::{Abrupt, Wire};
use meshgate_http::{Body, BodyError};
use meshgate_identity::{Account, NodeName, Workloads};
use tokio::net::UdpSocket;
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use class::Class;
use hearing::given_up;
use peers::{Link, Peers};

pub use gossip::{GossipChannel, MAX_GOSSIP_MESSAGE, Received};
pub use metrics::TunnelMetrics;
pub use runner::TunnelRunner;
pub use types::{
    Carriage, ConnectionName, PeerDirectory, StreamName, Transport, TunnelConfig, TunnelError, TunnelFailure,
    TunnelFailureKind, TunnelStats,
};

/// What [`Hosted::send`] fails with where provably nothing was sent to the pod after all.
#[derive(Debug, thiserror::Error)]
#[error("nothing was sent: {0}")]
pub struct Unsent(pub BodyError);

/// What [`Hosted::send`] fails with where the pod said what is no answer.
#[derive(Debug, thiserror::Error)]
#[error("no answer: {0}")]
pub struct Garbled(pub BodyError);

/// What [`Hosted::send`], or the answer's body, fails with where policies have come to forbid the request.
#[derive(Debug, thiserror::Error)]
#[error("policies forbid the request by now")]
pub struct Revoked;

/// What opens a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamHeader {
    /// The endpoint wanted, on the receiving node.
    pub endpoint: SocketAddr,
    /// The client's address, for logs.
    pub client: SocketAddr,
    /// The head whose table chose; a host that does not know the endpoint and has not applied it
    /// yet waits at most 2 s for it.
    pub chosen_by: HeadId,
    /// What the endpoint's pod is spoken to in; `None` from peers that don't say it.
    pub app: Option<AppProtocol>,
    /// The endpoint is spoken to over TLS, as the host's table says.
    pub secure: Option<Box<SecureTarget>>,
    /// What the client dialled, where the endpoint is to be told both by a header of the PROXY protocol.
    pub proxied: Option<SocketAddr>,
    /// Who speaks.
    pub speaker: Speaker,
    /// Told of the stream, where somebody wants to know. It stays here.
    pub carriage: Option<Carriage>,
}

/// Who speaks on a stream, as its sender says; what of it the tunnel can prove, it has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Speaker {
    /// Not said: by older peers, and where no certificate could be had in time.
    #[default]
    Unsaid,
    /// The sending node, for a client from outside or one that is no pod.
    Node,
    /// A pod of this service account.
    Pod(Account),
}

/// Where the host finds how an endpoint is spoken to over TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecureTarget {
    /// The Service by whose port the endpoint was chosen.
    pub service: Key,
    /// The port.
    pub port: u16,
    /// The Gateway whose certificate is shown, if it has one.
    pub gateway: Key,
}

/// The hosting peer's refusal: nothing reached the pod, another endpoint may be tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// No such endpoint on this node, or it does not accept connections.
    NotHere,
    /// The endpoint is going away.
    Terminating,
    /// Policy forbids it.
    Denied,
    /// This peer has no room now.
    Overloaded,
    /// This peer is ending; its pods can still be dialled.
    Draining,
}

/// What a host has connected a stream to.
pub struct Admitted<T> {
    /// The pod's end.
    pub pod: T,
    /// Cancelled when the stream may not go on: it is then reset.
    pub ended: Option<CancellationToken>,
    /// Kept for as long as the stream.
    pub held: Option<Box<dyn Any + Send>>,
}

/// A stream that may go on until it ends.
impl<T> From<T> for Admitted<T> {
    fn from(pod: T) -> Self {
        Admitted { pod, ended: None, held: None }
    }
}

/// What a host answers.
pub type Connected<T> = BoxFuture<'static, Result<Admitted<T>, Refusal>>;

/// Implemented by the proxy: reaches pods of this node for streams that come in.
pub trait Host: Send + Sync + 'static {
    /// Gets a live connection to the endpoint, or refuses. Nothing is written to the pod yet.
    fn connect(&self, peer: &NodeName, header: StreamHeader) -> Connected<Box<dyn Hosted>>;

    /// Dials the endpoint for bytes that are no request, over TLS where that is asked for, or refuses.
    fn connect_tcp(&self, _: &NodeName, _: StreamHeader) -> Connected<Wire<Abrupt>> {
        Box::pin(async { Err(Refusal::NotHere) })
    }

    /// A socket for datagrams to and from the endpoint, or refuses.
    fn connect_udp(&self, _: &NodeName, _: StreamHeader) -> Connected<UdpSocket> {
        Box::pin(async { Err(Refusal::NotHere) })
    }
}

/// A live upstream connection, checked out for one request.
pub trait Hosted: Send {
    /// Sends the request and returns the response head and body.
    fn send(self: Box<Self>, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, BodyError>>;
}

/// A node's tunnels, for sending. Cheap to clone; usable from any thread.
#[derive(Clone)]
pub struct Tunnel {
    shared: Arc<Shared>,
}

/// What handles and the runner share.
struct Shared {
    peers: Peers,
    directory: PeerDirectory,
    workloads: Workloads,
    dial: mpsc::Sender<runner::Dial>,
    metrics: TunnelMetrics,
    gso: AtomicBool,
    /// A permit for each stream that may be served.
    hosted: Arc<Semaphore>,
    /// Every connection was looked at once more.
    ticked: Notify,
}

impl Shared {
    fn new(directory: PeerDirectory, workloads: Workloads, dial: mpsc::Sender<runner::Dial>) -> Self {
        let (peers, metrics, gso) = (Peers::new(), TunnelMetrics::default(), AtomicBool::new(false));
        let hosted = Arc::new(Semaphore::new(host::MAX_HOSTED));
        Shared { peers, directory, workloads, dial, metrics, gso, hosted, ticked: Notify::new() }
    }

    fn started(&self, gso: bool) {
        self.gso.store(gso, Ordering::Relaxed);
        self.metrics.gso_enabled.set(i64::from(gso));
    }

    /// Looks at every connection.
    fn tick(&self, gauges: bool) {
        for peer in self.peers.all() {
            peer.tick(&self.metrics);
            if let Some(stats) = gauges.then(|| peer.stats(self.gso.load(Ordering::Relaxed))).flatten() {
                self.metrics.show(&peer.node.0, &stats);
            }
        }
        self.ticked.notify_waiters();
    }

    /// Resolves when the host's answer on a connection is not worth waiting for any longer.
    async fn gives_up(&self, link: &Link) -> TunnelFailureKind {
        TunnelFailureKind::Broken(given_up(&self.ticked, || link.silent()).await.to_owned())
    }
}

impl Tunnel {
    /// Whether a connection to the node is open and was heard from within 1.5 s.
    pub fn alive(&self, node: &NodeName) -> bool {
        self.shared.peers.get(node).is_some_and(|peer| peer.takes(Class::Http))
    }

    /// The connections to one node, if there are any.
    pub fn stats(&self, node: &NodeName) -> Option<TunnelStats> {
        self.shared.peers.get(node)?.stats(self.shared.gso.load(Ordering::Relaxed))
    }

    /// Streams of other peers that this node serves now: what a drain waits for.
    pub fn hosted(&self) -> usize {
        host::MAX_HOSTED.saturating_sub(self.shared.hosted.available_permits())
    }

    /// What is counted.
    pub fn metrics(&self) -> &TunnelMetrics {
        &self.shared.metrics
    }
}

impl fmt::Debug for Tunnel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tunnel").finish_non_exhaustive()
    }
}

#[cfg(test)]
#[path = "../../testdata/golden.rs"]
mod golden;
