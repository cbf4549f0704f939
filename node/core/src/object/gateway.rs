//! Gateways and routes as declared.

use crate::intent::{
    AllowedNamespaces, Frontend, HttpRule, Infrastructure, Listener, ObjectReference, ParentRef, RequestedAddress,
};

/// A Gateway as declared.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Gateway {
    /// `spec.gatewayClassName`.
    pub class: String,
    /// `spec.listeners`, in order.
    pub listeners: Vec<Listener>,
    /// `spec.tls.frontend`: client certificate validation by port. Each listener has a copy for its own port.
    pub frontend: Frontend,
    /// `spec.allowedListeners.namespaces`: the namespaces whose ListenerSets may attach.
    pub allowed_listeners: AllowedNamespaces,
    /// `spec.tls.backend.clientCertificateRef`: the client certificate for upstream TLS.
    pub client_certificate: Option<ObjectReference>,
    /// `spec.infrastructure.parametersRef`.
    pub parameters: Option<ObjectReference>,
    /// `spec.defaultScope` is `All`: the Gateway accepts routes with `useDefaultGateways`.
    pub is_default: bool,
    /// `spec.addresses`, in order.
    pub addresses: Vec<RequestedAddress>,
    /// The rest of `spec.infrastructure`.
    pub infrastructure: Infrastructure,
}

impl Gateway {
    /// A Gateway of this class that has no listeners and allows no ListenerSets.
    pub fn new(class: String) -> Self {
        Gateway {
            class,
            listeners: Vec::new(),
            frontend: Frontend::default(),
            allowed_listeners: AllowedNamespaces::None,
            client_certificate: None,
            parameters: None,
            is_default: false,
            addresses: Vec::new(),
            infrastructure: Infrastructure::default(),
        }
    }
}

/// A route of any kind, as declared.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Route {
    /// `spec.parentRefs`.
    pub parents: Vec<ParentRef>,
    /// `spec.hostnames`, lower case. If empty, the route inherits the listener's hostname.
    pub hostnames: Vec<String>,
    /// `spec.rules`, in order.
    pub rules: Vec<HttpRule>,
    /// The route stands in for a rejected one, and is served only if it is closed or a policy restricts it.
    pub is_stand_in: bool,
}
