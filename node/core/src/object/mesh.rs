//! Tells which objects concern the service mesh.

use super::{Object, ObjectKind, Spec};
use crate::intent::{ParentRef, XBackendDestination};

impl ParentRef {
    /// Returns whether the parent is a Service. The route then applies to the Service's clients in the cluster
    /// (GEP-1294).
    pub fn is_service(&self) -> bool {
        self.kind == ObjectKind::Service.name() && self.group == ObjectKind::Service.group()
    }
}

impl Object {
    /// Returns whether this is an HTTPRoute or GRPCRoute with a Service parent.
    pub(crate) fn is_for_mesh(&self) -> bool {
        match &self.spec {
            Spec::HttpRoute(route) | Spec::GrpcRoute(route) => route.parents.iter().any(ParentRef::is_service),
            _ => false,
        }
    }

    /// Returns whether this object needs pod information. `mesh` is true if routes with a Service parent are served.
    pub fn concerns_pods(&self, mesh: bool) -> bool {
        match &self.spec {
            Spec::AuthorizationPolicy(_) | Spec::InferencePool(_) => true,
            Spec::GatewayParameters(parameters) => parameters.network_identity.is_some(),
            Spec::XBackend(backend) => matches!(backend.destination, XBackendDestination::Pods(_)),
            Spec::EndpointSlice(_) => self.labeled_import().is_some(),
            _ => mesh && self.is_for_mesh(),
        }
    }
}
