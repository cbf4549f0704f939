//! The inputs of a plan: what each Gateway asks for, and the objects that exist.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::Arc;

use meshgate_config::{GatewayAddresses, ServiceType};
use meshgate_core::compile::Routability;
use meshgate_core::intent::{Infrastructure, ServiceParameters};
use meshgate_core::object::{ObjectKind, ObjectRef};
use meshgate_core::snapshot::Key;

use super::endpoints::NodeEndpoint;
use super::{AddressOptions, PublishedGateway, names};
use crate::kubernetes::view::ObservedObject;
use crate::placement::Placement;

/// The existing Services and EndpointSlices that meshgate manages.
pub(super) type ExistingObjects = BTreeMap<ObjectRef, Arc<ExistingObject>>;

/// A Service or EndpointSlice, with the fields that every plan reads already parsed.
pub(super) struct ExistingObject {
    pub(super) seen: Arc<ObservedObject>,
    /// The UID in its first owner reference.
    pub(super) owner_uid: Option<String>,
    /// The port of a slice.
    pub(super) port: Option<u16>,
    /// The sorted endpoints of a slice.
    pub(super) endpoints: Vec<NodeEndpoint>,
}

impl ExistingObject {
    pub(super) fn new(seen: Arc<ObservedObject>) -> Self {
        let object = seen.object();
        let listed = object["endpoints"].as_array().into_iter().flatten();
        let mut endpoints = Vec::from_iter(listed.filter_map(NodeEndpoint::from_json));
        endpoints.sort();
        ExistingObject {
            seen,
            owner_uid: object["metadata"]["ownerReferences"][0]["uid"].as_str().map(str::to_owned),
            port: object["ports"][0]["port"].as_u64().and_then(|port| u16::try_from(port).ok()),
            endpoints,
        }
    }
}

impl Deref for ExistingObject {
    type Target = ObservedObject;

    fn deref(&self) -> &ObservedObject {
        &self.seen
    }
}

/// A Gateway that needs a Service.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ServiceRequest {
    /// Its key.
    pub(super) key: Key,
    /// Its published address and ports.
    pub(super) gateway: PublishedGateway,
    /// Its nodes, if it has a node selector.
    pub(super) placement: Option<Placement>,
    /// `metadata.uid` of the Gateway; `None` for that of an IngressClass.
    pub(super) uid: Option<String>,
    /// `spec.infrastructure`.
    pub(super) infrastructure: Infrastructure,
    /// The Service settings from its GatewayParameters.
    pub(super) service: ServiceParameters,
    /// The addresses that it requests.
    pub(super) addresses: Vec<IpAddr>,
    /// Its requested routability.
    pub(super) reach: Routability,
    /// Whether all of its Service settings are known. If not, no Service is created, and only the ports of an existing
    /// one are updated.
    pub(super) known: bool,
}

impl ServiceRequest {
    /// The configured address mode, with this Gateway's override of the Service type.
    pub(super) fn mode(&self, options: &AddressOptions) -> GatewayAddresses {
        let mut mode = options.addresses.clone();
        if let (GatewayAddresses::Service { service_type, .. }, Some(wanted)) = (&mut mode, self.service.service_type) {
            *service_type = wanted;
        }
        mode
    }

    /// Whether it restricts its clients although a Service of this type cannot. It is then not exposed at all.
    pub(super) fn cannot_restrict(&self, service_type: ServiceType) -> bool {
        service_type == ServiceType::NodePort && self.service.source_ranges.iter().any(|ranges| !ranges.is_empty())
    }

    /// The name that its Service should have.
    pub(super) fn service(&self, options: &AddressOptions) -> ObjectRef {
        let namespace = if self.key.namespace.is_empty() { options.namespace.as_str() } else { &self.key.namespace };
        let name = self.service.name.clone().unwrap_or_else(|| names::service(&self.key));
        ObjectRef::new(ObjectKind::Service, namespace, &name)
    }
}
