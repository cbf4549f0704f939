//! The statuses of objects.

use std::net::IpAddr;

use super::{ObjectKind, ObjectRef};
use crate::intent::{Infrastructure, ParentRef, ServiceParameters};
use crate::snapshot::Key;

/// The status of an object that meshgate manages, in Gateway API terms.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct ObjectStatus {
    /// The object.
    pub object: ObjectRef,
    /// Generation it was computed for.
    pub generation: u64,
    /// The key of its compiled resource, if it has one.
    pub key: Option<Key>,
    /// The Gateway whose addresses the status shows: a Gateway's own, or that of an Ingress's class.
    pub gateway: Option<Key>,
    /// For a Gateway or IngressClass: the requirements for the Service that is created for it.
    pub service_requirements: Option<ServiceRequirements>,
    /// Conditions, sorted by scope and kind.
    pub conditions: Vec<Condition>,
    /// Listeners in declared order; each name is a scope of conditions.
    pub listeners: Vec<ListenerStatus>,
    /// For a Gateway: the number of accepted ListenerSets (`attachedListenerSets`).
    pub attached_sets: u32,
    /// For a route or policy: the parents or ancestors that meshgate manages, in declared order.
    pub parents: Vec<ParentStatus>,
    /// For a GatewayClass or XMesh: `supportedFeatures`.
    pub features: &'static [&'static str],
}

impl ObjectStatus {
    /// A status without conditions, listeners or parents.
    pub fn new(object: ObjectRef, generation: u64) -> Self {
        ObjectStatus {
            object,
            generation,
            key: None,
            gateway: None,
            service_requirements: None,
            conditions: Vec::new(),
            listeners: Vec::new(),
            attached_sets: 0,
            parents: Vec::new(),
            features: &[],
        }
    }
}

/// The status of a listener, without its conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListenerStatus {
    /// Its name.
    pub name: String,
    /// Its port, as declared.
    pub port: u16,
    /// `supportedKinds`: the allowed route kinds that it can serve.
    pub kinds: Vec<ObjectKind>,
    /// `attachedRoutes`: the number of accepted routes, even if the listener is not served.
    pub attached: u32,
}

/// A parent of a route or an ancestor of a policy.
#[derive(Clone, Debug, PartialEq)]
pub struct ParentStatus {
    /// The scope of its conditions.
    pub scope: String,
    /// The reference as declared.
    pub reference: ParentRef,
}

/// One condition of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The part of the object that the condition is about. For a route it is the parent: `namespace/name`, then
    /// `/section` and `:port` if given. For a Gateway it is a listener name. Empty means the whole object.
    pub scope: String,
    /// The condition type, such as `Accepted` or `ResolvedRefs`. `Programmed` appears only as False, for objects and
    /// listeners that cannot be served.
    pub kind: &'static str,
    /// True or false.
    pub status: bool,
    /// CamelCase reason of the specification.
    pub reason: &'static str,
    /// The message for the user.
    pub message: String,
}

/// A Gateway's requirements for the Service that is created for it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceRequirements {
    /// Labels and annotations.
    pub infrastructure: Infrastructure,
    /// The Service settings from its GatewayParameters.
    pub service: ServiceParameters,
    /// The requested addresses.
    pub addresses: Vec<IpAddr>,
    /// The requested routability.
    pub reach: Routability,
    /// Whether its parameters, or those of its class, do not resolve. The Service settings are then unknown.
    pub unsettled: bool,
}

/// The requested `routability` of a Gateway's addresses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Routability {
    /// As the operator configured.
    #[default]
    Default,
    /// From within the cluster only.
    Cluster,
    /// As the operator configured, plus a cluster-internal address.
    Both,
}
