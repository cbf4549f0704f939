//! Decides whether an endpoint is reached on this node, through the tunnel, or over the pod network.

use meshgate_core::table::{Endpoint, Table};
use meshgate_identity::NodeName;

use crate::proxy::state::context::{ExpectedPeers, ProxyContext};
use crate::proxy::telemetry::metrics::Via;

/// The nodes that run a peer.
#[derive(Clone, Copy)]
pub(crate) struct Peers<'a> {
    pub own: &'a NodeName,
    pub expected: &'a ExpectedPeers,
    /// The table, if the client is an enrolled pod.
    pub for_enrolled_client: Option<&'a Table>,
    /// Whether that client uses an implicit route, which leaves all that is outside the mesh to the pod network.
    pub is_implicit: bool,
}

impl<'a> Peers<'a> {
    pub(crate) fn of(context: &'a ProxyContext) -> Self {
        Peers { own: &context.node, expected: &context.expected, for_enrolled_client: None, is_implicit: false }
    }

    /// Whether an endpoint is dialled from inside the client. The pod network's policies would admit a node.
    pub(crate) fn dials_from_client(self, endpoint: &Endpoint) -> bool {
        self.for_enrolled_client.is_some_and(|table| {
            self.is_implicit && !table.is_enrolled_endpoint(endpoint) || table.may_have_foreign_policy(endpoint)
        })
    }

    /// Whether an endpoint is on this node.
    pub(crate) fn is_local(self, endpoint: &Endpoint) -> bool {
        endpoint.node.as_deref() == Some(&*self.own.0)
    }

    /// Decides how an endpoint is reached.
    pub(crate) fn via(self, endpoint: &Endpoint) -> Via {
        match &endpoint.node {
            _ if self.dials_from_client(endpoint) => Via::Direct,
            _ if self.is_local(endpoint) => Via::Local,
            Some(node) if self.expected.load().contains(&**node) => Via::Tunnel,
            _ => Via::Direct,
        }
    }
}
