//! The report of which listeners are live on this peer.

use std::net::SocketAddr;

use meshgate_core::snapshot::{Key, Protocol, SnapshotId};

/// The state of this peer's listeners, which it acknowledges to the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LiveReport {
    /// The snapshot that this report is about.
    pub head: SnapshotId,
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
