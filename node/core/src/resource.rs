//! The replicated resources. Most are compiled from one object, and all refer to others by key.
//!
//! Every peer holds the whole set. The `wire` crate handles their encoding, digests and signatures.
//!
//! Every type in this module can get further fields or variants. The parts that they are made of are in
//! [`crate::snapshot`].

mod cluster;
mod cluster_policy;
mod egress_policy;
mod frontend;
mod gateway;
mod picker;
mod policy;
pub(crate) mod references;

use std::sync::Arc;

pub use cluster::{AddressPlan, Node, Pod, Service};
pub use cluster_policy::{ClusterNetworkPolicy, ClusterRule, RuleAction, Tier};
pub use egress_policy::{EgressPolicy, EgressRule};
pub use gateway::{Gateway, GatewayOptions, Route};
pub use picker::EndpointPicker;
pub(crate) use picker::failure_mode;
pub use policy::{AuthorizationPolicy, KeySet, PolicySettings, RoutePolicy};

#[cfg(doc)]
use crate::snapshot::Kind;
use crate::snapshot::{
    AuthorizationRules, Certificate, ClassDefault, EndpointSlice, Key, Labels, NamespaceMesh, NetworkPolicy, NodeSet,
    RemovedNode, TlsHost, TrustBundle, feature,
};

/// A resource that is new or changed (`Some`), or gone (`None`).
pub type ResourceChange = (Key, Option<Arc<Resource>>);

/// A decoded resource.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Resource {
    /// For [`Kind::Gateway`] and [`Kind::Frontend`].
    Gateway(Box<Gateway>),
    /// For all kinds of routes and [`Kind::Ingress`].
    Route(Route),
    /// For [`Kind::Service`].
    Service(Arc<Service>),
    /// For [`Kind::Certificate`].
    Certificate(Certificate),
    /// For [`Kind::Endpoints`].
    Endpoints(EndpointSlice),
    /// For [`Kind::TrustBundle`].
    TrustBundle(TrustBundle),
    /// For [`Kind::TlsHost`].
    TlsHost(TlsHost),
    /// For [`Kind::Workload`].
    Pod(Arc<Pod>),
    /// For [`Kind::Namespace`]: its labels.
    Namespace(Labels),
    /// For [`Kind::NetworkPolicy`].
    NetworkPolicy(NetworkPolicy),
    /// For [`Kind::AuthorizationPolicy`].
    AuthorizationPolicy(AuthorizationPolicy),
    /// For [`Kind::NamespaceMesh`].
    NamespaceMesh(NamespaceMesh),
    /// For [`Kind::RoutePolicy`].
    RoutePolicy(Arc<RoutePolicy>),
    /// For [`Kind::KeySet`].
    KeySet(Arc<KeySet>),
    /// For [`Kind::CLASS_DEFAULTS`]: one entry for each class that has a default policy.
    ClassDefaults(Vec<ClassDefault>),
    /// For [`Kind::ADDRESS_PLAN`].
    AddressPlan(Arc<AddressPlan>),
    /// For [`Kind::NODE`].
    Node(Node),
    /// For [`Kind::NODE_SET`].
    NodeSet(Arc<NodeSet>),
    /// For [`Kind::REMOVED_NODES`].
    RemovedNodes(Vec<RemovedNode>),
    /// For [`Kind::CLUSTER_NETWORK_POLICY`].
    ClusterNetworkPolicy(Arc<ClusterNetworkPolicy>),
    /// For [`Kind::EGRESS_POLICY`].
    EgressPolicy(Arc<EgressPolicy>),
    /// For a kind of a later version.
    Unknown,
}

impl Resource {
    /// Makes a route, RoutePolicy or AuthorizationPolicy admit nothing. Returns false for other resources.
    pub fn close(&mut self) -> bool {
        match self {
            Resource::Route(route) => route.rules.iter_mut().for_each(|rule| rule.broken = true),
            Resource::RoutePolicy(policy) => Arc::make_mut(policy).broken = true,
            Resource::AuthorizationPolicy(policy) => {
                let classes = std::mem::take(&mut policy.rules.classes);
                policy.rules = AuthorizationRules { classes, ..AuthorizationRules::default() };
            }
            _ => return false,
        }
        true
    }

    /// The resource as this version can enforce it: a policy that needs an unknown feature is closed.
    pub(crate) fn enforceable(self: &Arc<Self>) -> Arc<Self> {
        let is_supported = |need: &u32| feature::SUPPORTED.contains(need);
        match &**self {
            Resource::RoutePolicy(policy) if !policy.needs.iter().all(is_supported) => {
                // Its exemptions and settings may be only partly understood.
                let closed = RoutePolicy {
                    generation: policy.generation,
                    filters: policy.filters.clone(),
                    broken: true,
                    ..RoutePolicy::default()
                };
                Arc::new(Resource::RoutePolicy(Arc::new(closed)))
            }
            Resource::AuthorizationPolicy(policy) if !policy.needs.iter().all(is_supported) => {
                let mut closed = Resource::clone(self);
                closed.close();
                Arc::new(closed)
            }
            _ => Arc::clone(self),
        }
    }
}
