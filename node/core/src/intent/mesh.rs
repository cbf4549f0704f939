//! Intent for the service mesh: routes with a Service parent, and pods.

use std::net::IpAddr;

use super::{Object, ObjectKind, ParentRef, Spec, XBackendDestination};
use crate::snapshot::{NamedPort, Transport};

impl ParentRef {
    /// Returns whether the parent is a Service. The route then applies to the Service's clients in the cluster
    /// (GEP-1294).
    pub fn is_service(&self) -> bool {
        self.kind == ObjectKind::Service.name() && self.group == ObjectKind::Service.group()
    }
}

impl Object {
    /// Returns whether this is an HTTPRoute or GRPCRoute with a Service parent.
    pub fn is_for_mesh(&self) -> bool {
        match &self.spec {
            Spec::HttpRoute(route) | Spec::GrpcRoute(route) => route.parents.iter().any(ParentRef::is_service),
            _ => false,
        }
    }

    /// Returns whether this object needs pod information. `mesh` is true if routes with a Service parent are served.
    pub fn concerns_pods(&self, mesh: bool) -> bool {
        match &self.spec {
            Spec::AuthorizationPolicy(_) => true,
            Spec::GatewayParameters(_) => self.meta.extensions().network_identity.is_some(),
            Spec::XBackend(backend) => matches!(backend.destination, XBackendDestination::Pods(_)),
            _ => mesh && self.is_for_mesh(),
        }
    }
}

/// A Pod's identity and addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pod {
    /// `status.podIPs`; empty until its network is set up.
    pub addresses: Vec<IpAddr>,
    /// `spec.nodeName`; empty before it is scheduled.
    pub node: String,
    /// `spec.serviceAccountName`.
    pub service_account: String,
    /// `spec.hostNetwork`: its addresses are the node's.
    pub host_network: bool,
    /// `status.phase` is `Succeeded` or `Failed`, so other pods may reuse its addresses.
    pub ended: bool,
    /// Its `Ready` condition is true, and it is not being deleted.
    pub ready: bool,
    /// The named ports of its containers.
    pub ports: Vec<NamedPort>,
    /// `spec.runtimeClassName`.
    pub runtime_class: Option<String>,
    /// The annotation `meshgate.dev/plain-ports`; sorted.
    pub plain_ports: Vec<(Transport, u16)>,
    /// The TCP ports of its containers' probes and lifecycle hooks; sorted.
    pub probe_ports: Vec<u16>,
}
