//! The ways to an endpoint.

/// How an endpoint is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Via {
    /// Directly: the pod is on this node.
    Local,
    /// Through the tunnel.
    Tunnel,
    /// Directly: the endpoint's node has no peer.
    Direct,
    /// Directly: the peer on the endpoint's node is unavailable.
    Fallback,
}

impl Via {
    /// The value in metrics, logs and debug headers.
    pub fn name(self) -> &'static str {
        match self {
            Via::Local => "local",
            Via::Tunnel => "tunnel",
            Via::Direct => "direct",
            Via::Fallback => "fallback",
        }
    }
}
