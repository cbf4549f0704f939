//! The released resources. [`crate::resource`] describes their fields.

use std::net::IpAddr;
use std::sync::Arc;

use crate::resource::{self, references};
use crate::snapshot::{
    Attachment, AuthorizationRule, AuthorizationTarget, Certificate, EndpointSlice, GatewayAddress, Key, KeySet,
    Labels, Listener, NamespaceMesh, NetworkPolicy, Parameters, PolicyBinding, RetryConstraint, RoutePolicy, Rule,
    SecretValue, ServicePort, SessionAffinity, TlsHost, TrafficDistribution, TrustBundle, Workload,
};

/// A decoded resource.
#[derive(Clone, Debug, PartialEq)]
pub enum Resource {
    Gateway(Gateway),
    Route(Route),
    Service(Service),
    Certificate(Certificate),
    Endpoints(EndpointSlice),
    TrustBundle(TrustBundle),
    TlsHost(TlsHost),
    Workload(Workload),
    Namespace(Labels),
    NetworkPolicy(NetworkPolicy),
    AuthorizationPolicy(AuthorizationPolicy),
    NamespaceMesh(NamespaceMesh),
    RoutePolicy(Arc<RoutePolicy>),
    KeySet(Arc<KeySet>),
    Unknown,
}

/// A Gateway (or the synthetic one of an IngressClass, in the empty namespace).
#[derive(Clone, Debug, PartialEq)]
pub struct Gateway {
    pub generation: u64,
    pub address: GatewayAddress,
    pub listeners: Vec<Listener>,
    pub tls_hosts: bool,
    pub client_certificate: Option<Key>,
    pub parameters: Parameters,
}

/// A route: its attachments to listeners, and its rules.
#[derive(Clone, Debug, PartialEq)]
pub struct Route {
    pub generation: u64,
    pub created: Option<i64>,
    pub attachments: Vec<Attachment>,
    pub rules: Vec<Rule>,
    pub needs: Vec<u32>,
    pub policies: Vec<PolicyBinding>,
}

/// A Service.
#[derive(Clone, Debug, PartialEq)]
pub struct Service {
    pub ports: Vec<ServicePort>,
    pub udp: Vec<ServicePort>,
    pub affinity: SessionAffinity,
    pub distribution: TrafficDistribution,
    pub internal_local: bool,
    pub cluster_ips: Vec<IpAddr>,
    pub retry: Option<RetryConstraint>,
}

/// An AuthorizationPolicy (`meshgate.dev`, after GEP-3779). Its namespace is that of its key.
///
/// Once any policy targets a pod or Gateway, only traffic that a rule of such a policy allows may reach it.
#[derive(Clone, Debug, PartialEq)]
pub struct AuthorizationPolicy {
    pub target: AuthorizationTarget,
    pub rules: Vec<AuthorizationRule>,
    pub audit: bool,
}

impl Resource {
    pub fn secrets_mut(&mut self) -> Vec<&mut SecretValue> {
        match self {
            Resource::Route(route) => references::secrets_of_rules(&mut route.rules),
            Resource::RoutePolicy(policy) => references::secrets_of_filters(&mut Arc::make_mut(policy).filters),
            Resource::Gateway(gateway) => references::secrets_of_parameters(&mut gateway.parameters),
            _ => Vec::new(),
        }
    }

    pub fn close(&mut self) -> bool {
        let mut current = self.to_current();
        let is_closed = current.close();
        if is_closed {
            *self = Resource::clone(current.to_released().resource());
        }
        is_closed
    }
}

impl Gateway {
    pub fn all() -> Key {
        resource::Gateway::all()
    }

    pub fn references(&self) -> impl Iterator<Item = &Key> {
        self.listeners.iter().flat_map(Listener::references).chain(&self.client_certificate)
    }
}
