//! The header that opens a stream, and the reasons for which the receiving peer may refuse it.

use std::net::SocketAddr;
use std::num::NonZeroU64;

use meshgate_core::snapshot::{AppProtocol, Key, SnapshotId};
use meshgate_identity::Account;

use crate::StreamIdCell;

/// The header that opens a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamHeader {
    /// The target endpoint, on the receiving node.
    pub endpoint: SocketAddr,
    /// The client's address, for logs.
    pub client: SocketAddr,
    /// The snapshot version from which the sender chose the endpoint. A receiver that does not know the endpoint and
    /// has not applied this version yet waits up to 2 s for it.
    pub chosen_by: SnapshotId,
    /// The protocol to use with the pod. `None` if the sender did not specify one.
    pub app: Option<AppProtocol>,
    /// Set if the receiver must use TLS to the endpoint. The settings come from the receiver's own table.
    pub secure: Option<Box<UpstreamTlsTarget>>,
    /// The address that the client dialled. Set if the endpoint expects a PROXY protocol header.
    pub proxied: Option<SocketAddr>,
    /// The principal on whose behalf the stream is opened.
    pub speaker: StreamPrincipal,
    /// The client's connection. `None` for a stream that is not a request, and from an older peer.
    pub connection: Option<ClientConnection>,
    /// Receives the stream's ID, for the caller's logs. It is not sent to the peer.
    pub carriage: Option<StreamIdCell>,
}

/// Identifies a client's connection, so that the receiver can keep its login apart from other clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientConnection {
    /// A random number.
    pub id: NonZeroU64,
    /// The client logs in to the connection to the pod, or has done so. An older peer, which would share that
    /// connection, then counts as unreachable.
    pub login: bool,
}

/// The principal on whose behalf a stream is opened. The receiving tunnel has verified the proof of a `Pod`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum StreamPrincipal {
    /// Not stated: the sender is an older peer, or could not get a workload certificate in time.
    #[default]
    Unsaid,
    /// The sending node, acting for an external client or another client that is not a pod.
    Node,
    /// A pod of this service account.
    Pod(Account),
}

/// The keys with which the receiver looks up an endpoint's upstream TLS settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpstreamTlsTarget {
    /// The Service through which the endpoint was chosen.
    pub service: Key,
    /// The Service port.
    pub port: u16,
    /// The Gateway whose client certificate is presented, if it has one.
    pub gateway: Key,
}

/// The reason why a receiver refused a stream. Nothing reached the pod, so another endpoint may be tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StreamRefusal {
    /// No such endpoint on this node, or it does not accept connections.
    NotHere,
    /// The endpoint is terminating.
    Terminating,
    /// A policy denies the stream.
    Denied,
    /// The peer is at its stream limit.
    Overloaded,
    /// The peer is shutting down, or has no table yet. Its pods can still be dialled directly.
    Draining,
    /// The TLS handshake with the endpoint failed.
    TlsFailed,
}
