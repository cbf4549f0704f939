//! The tunnel's configuration, errors and statistics.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use meshgate_identity::{NodeIdentity, NodeName, Workloads};
use tokio::sync::watch;

use crate::StreamRefusal;

/// The tunnel address of each peer.
pub type PeerDirectory = watch::Receiver<Arc<HashMap<NodeName, SocketAddr>>>;

/// Configuration of a tunnel.
#[derive(Clone, Debug)]
pub struct TunnelConfig {
    /// The UDP and TCP listening address, which is also this node's gossip address.
    pub listen: SocketAddr,
    /// The source address of outgoing connections. They use ephemeral ports, which no other process shares.
    pub dial_from: IpAddr,
    /// This node's identity.
    pub identity: NodeIdentity,
    /// The workload certificates with which this node proves its pods' service accounts.
    pub workloads: Workloads,
    /// The peers that may be dialled. This node's own entry is ignored.
    pub peers: PeerDirectory,
    /// Key of QUIC stateless resets. It must survive a restart, so that peers notice the restart at once.
    pub reset_secret: [u8; 32],
}

/// Why a request did not get through a tunnel.
#[derive(Debug, thiserror::Error)]
#[error("tunnel: {kind}")]
pub struct TunnelFailure {
    /// The cause.
    pub kind: TunnelFailureKind,
    /// The receiver accepted the stream and did not withdraw that, so the pod may have seen the request.
    pub accepted: bool,
}

/// Why an HTTP request got no response through a tunnel.
#[derive(Debug)]
#[non_exhaustive]
pub struct RequestFailure {
    /// The failure.
    pub failure: TunnelFailure,
    /// The code with which the pod has reset its HTTP/2 stream, if that is the cause.
    pub reset_code: Option<u32>,
}

impl From<TunnelFailure> for RequestFailure {
    fn from(failure: TunnelFailure) -> Self {
        RequestFailure { failure, reset_code: None }
    }
}

/// The cause of a [`TunnelFailure`].
#[derive(Debug, thiserror::Error)]
pub enum TunnelFailureKind {
    /// The receiver refused; it wrote nothing to the pod.
    #[error("the peer refused: {0:?}")]
    Refused(StreamRefusal),
    /// No connection to the peer could be used. Nothing was sent.
    #[error("the peer cannot be reached: {0}")]
    Unreachable(String),
    /// The stream broke after something was sent.
    #[error("the stream failed: {0}")]
    Broken(String),
    /// The receiver reports that its connection to the pod failed.
    #[error("the connection to the pod failed")]
    Pod {
        /// The pod sent bytes that were not a valid response.
        heard: bool,
    },
    /// The receiver reports that TLS to the pod failed after the request was sent.
    #[error("TLS to the pod failed")]
    PodTls,
    /// A policy change on the receiver denies the request.
    #[error("a policy change denies the request")]
    Revoked,
    /// Reading the client's request body failed.
    #[error("reading the request body failed: {0}")]
    Client(String),
}

impl TunnelFailure {
    /// Whether the pod has certainly seen nothing, so that any request may be sent elsewhere.
    ///
    /// `Broken` without `accepted` is not certain: the receiver may have accepted, and its reply been lost. Retry such
    /// a request only if it is idempotent, or if the operator prefers a possible duplicate to a certain failure.
    pub fn certainly_unsent(&self) -> bool {
        matches!(self.kind, TunnelFailureKind::Refused(_) | TunnelFailureKind::Unreachable(_)) && !self.accepted
    }
}

/// An error that prevents the tunnel from starting.
#[derive(Debug, thiserror::Error)]
pub enum TunnelError {
    /// A socket could not be bound.
    #[error("cannot bind {address}: {source}")]
    Bind {
        /// The address to bind.
        address: SocketAddr,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The TLS or QUIC configuration is invalid.
    #[error("tunnel configuration: {0}")]
    Config(String),
}

/// The transport of a tunnel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// QUIC over UDP.
    Quic,
    /// QUIC inside TLS over TCP, the fallback when UDP is blocked.
    Tcp,
}

/// The state of the connections to one peer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct TunnelStats {
    /// The transport that new streams use.
    pub transport: Transport,
    /// Smoothed round-trip time.
    pub rtt: Duration,
    /// Lost packets, as a percentage of those sent.
    pub lost_percent: f64,
    /// The path MTU, in bytes.
    pub mtu: u16,
    /// Connections that are open.
    pub connections: usize,
    /// Streams in use.
    pub streams: usize,
    /// Whether the kernel segments packets (UDP GSO).
    pub gso: bool,
    /// Time since the last sign of life.
    pub silent_for: Duration,
}
