//! The header that opens a stream, and the reasons for which the receiving peer may refuse it.

use std::net::SocketAddr;

use meshgate_core::snapshot::{AppProtocol, HeadId, Key};
use meshgate_identity::Account;

use super::Carriage;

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
