//! The shared input for compiling a route or Ingress.

use super::gateway::gateways::Gateways;
use super::ingress_class::classes::Classes;
use super::matching::conflicts::HostConflicts;
use super::objects::attached::{PolicyEffect, not_found};
use super::objects::store::Objects;
use super::policy::backend_tls::BackendPolicies;
use crate::collections::HashMap;
use crate::object::ObjectRef;

/// All objects, and the compiled state that routes and Ingresses depend on.
#[derive(Debug, Default)]
pub(crate) struct World {
    /// The current objects.
    pub(crate) objects: Objects,
    /// This controller's Gateways, as parents of routes.
    pub(crate) gateways: Gateways,
    /// This controller's IngressClasses.
    pub(crate) classes: Classes,
    /// Whether some peer needs the form of TLS hosts that [`super::ingress_class::older_peers`] describes.
    pub(crate) older_peers: bool,
    /// The domain of the cluster's DNS, if it is known.
    pub(crate) cluster_domain: Option<String>,
    /// The upstream TLS and protocol settings of Services.
    pub(crate) policies: BackendPolicies,
    /// Hostname conflicts between HTTPRoutes and GRPCRoutes. `None` while there is no GRPCRoute.
    pub(crate) conflicts: Option<HostConflicts>,
    /// What each RoutePolicy does to the routes that it covers.
    pub(crate) effects: HashMap<ObjectRef, PolicyEffect>,
}

impl World {
    /// The effect of a RoutePolicy. One that does not exist closes the routes that name it.
    pub(crate) fn policy_effect(&self, policy: &ObjectRef) -> PolicyEffect {
        self.effects.get(policy).cloned().unwrap_or_else(|| PolicyEffect::closed("PolicyNotFound", not_found(policy)))
    }
}
