//! Gateways and routes.

use crate::snapshot::{
    Attachment, BackendTarget, GatewayAddress, IngressBehavior, Key, Kind, Listener, MovedHosts, NetworkIdentity,
    NodeSelector, Parameters, PolicyBinding, Rule,
};
#[cfg(doc)]
use crate::snapshot::{Certificate, TlsHost};

/// A Gateway (or the synthetic one of an IngressClass, in the empty namespace).
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Gateway {
    /// Generation of the object it was made from.
    pub generation: u64,
    /// Where it listens.
    pub address: GatewayAddress,
    /// Its valid listeners, in declared order.
    pub listeners: Vec<Listener>,
    /// Its HTTPS listener serves only its [`TlsHost`]s, and presents their certificates.
    pub tls_hosts: bool,
    /// Key of the client [`Certificate`] that it presents to backends.
    pub client_certificate: Option<Key>,
    /// Overrides of the peers' configuration.
    pub parameters: Parameters,
    /// Where it runs, and how it treats all of its traffic.
    pub options: GatewayOptions,
}

impl Gateway {
    /// A Gateway of generation 0 with the default settings.
    pub fn new(address: GatewayAddress, listeners: Vec<Listener>) -> Self {
        Gateway {
            generation: 0,
            address,
            listeners,
            tls_hosts: false,
            client_certificate: None,
            parameters: Parameters::default(),
            options: GatewayOptions::default(),
        }
    }

    /// The key that stands for all Gateways when a peer that still serves them reports a problem. No Gateway has it, so
    /// a leader that does not know it takes the node out of no Gateway's endpoints.
    pub fn all() -> Key {
        Key::new(Kind::Gateway, "", "")
    }

    /// The certificates and trust bundles that it and its listeners reference, including duplicates.
    pub fn references(&self) -> impl Iterator<Item = &Key> {
        self.listeners.iter().flat_map(Listener::references).chain(&self.client_certificate)
    }
}

/// The settings of a Gateway that have no counterpart in the peers' configuration. Most Gateways have none, and a table
/// stores them only for the others.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct GatewayOptions {
    /// The position of the client in `X-Forwarded-For`, from 1 for the last entry.
    pub trusted_hops: Option<u32>,
    /// The [fields](crate::log_fields) of its requests in the access log. Empty is the default.
    pub log_fields: Vec<String>,
    /// Whether its requests get an `X-Request-ID` before they are routed.
    pub generates_request_id: bool,
    /// The nodes that serve it, unless all do.
    pub node_selector: Option<NodeSelector>,
    /// The pod that it counts as, if NetworkPolicies apply to its traffic.
    pub network_identity: Option<NetworkIdentity>,
    /// Whether its IngressClass replaces ingress-nginx, and behaves like it.
    pub replaces_nginx: bool,
    /// The hosts that its IngressClass has left to a Gateway.
    pub moved_hosts: Option<MovedHosts>,
}

/// A route: its attachments to listeners, and its rules.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Route {
    /// Generation of the object it was made from.
    pub generation: u64,
    /// The creation time in Unix seconds, for precedence; `None` is treated as 0.
    pub created: Option<i64>,
    /// The listeners that accepted it, each with the hosts in common.
    pub attachments: Vec<Attachment>,
    /// Its rules, in declared order.
    pub rules: Vec<Rule>,
    /// Features that a peer needs to serve the route. A peer that lacks one responds with 500.
    pub needs: Vec<u32>,
    /// The RoutePolicies of the route and of its rules, from the lowest to the highest precedence.
    pub policies: Vec<PolicyBinding>,
    /// What the route of an Ingress does as in ingress-nginx.
    pub ingress: IngressBehavior,
    /// The endpoint pickers of its InferencePools. Its Gateways reach those as they reach its backends.
    pub pickers: Vec<BackendTarget>,
}
