//! Object statuses, and constructors for their conditions.

use crate::compile::ServiceRequirements;
use crate::intent::{Meta, ObjectKind, ObjectRef, ParentRef};
use crate::snapshot::Key;

/// The status of an object that meshgate manages, in Gateway API terms.
#[derive(Clone, Debug, PartialEq)]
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
    pub asks: Option<ServiceRequirements>,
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

/// The status of a listener, without its conditions.
#[derive(Clone, Debug, PartialEq, Eq)]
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

/// `Accepted`.
pub(crate) const ACCEPTED: &str = "Accepted";
/// `ResolvedRefs`.
pub(crate) const RESOLVED_REFS: &str = "ResolvedRefs";
/// `Conflicted`.
pub(crate) const CONFLICTED: &str = "Conflicted";
/// `OverlappingTLSConfig`; never False.
pub(crate) const OVERLAPPING_TLS: &str = "OverlappingTLSConfig";
/// `Programmed`. The compiler only sets it to False; True depends on the peers' acknowledgements.
pub(crate) const PROGRAMMED: &str = "Programmed";
/// `AddressesAssigned`, for a Gateway that requests a routability. The compiler only sets it to False.
pub(crate) const ADDRESSES_ASSIGNED: &str = "AddressesAssigned";
/// `DefaultGateway`: the Gateway accepts routes with `useDefaultGateways`.
pub(crate) const DEFAULT_GATEWAY: &str = "DefaultGateway";
/// `InsecureFrontendValidationMode`: a listener allows clients without a validated certificate.
pub(crate) const INSECURE_FRONTEND: &str = "InsecureFrontendValidationMode";
/// `SupportedVersion`, of a GatewayClass.
pub(crate) const SUPPORTED_VERSION: &str = "SupportedVersion";
/// `PartiallyInvalid`.
pub(crate) const PARTIALLY_INVALID: &str = "PartiallyInvalid";

/// Returns a True condition.
pub(crate) fn condition_true(scope: &str, kind: &'static str, reason: &'static str) -> Condition {
    Condition { scope: scope.to_owned(), kind, status: true, reason, message: String::new() }
}

/// Returns a True condition with a message.
pub(crate) fn condition_true_with(
    scope: &str,
    kind: &'static str,
    reason: &'static str,
    message: impl Into<String>,
) -> Condition {
    Condition { scope: scope.to_owned(), kind, status: true, reason, message: message.into() }
}

/// Returns a False condition.
pub(crate) fn condition_false(
    scope: &str,
    kind: &'static str,
    reason: &'static str,
    message: impl Into<String>,
) -> Condition {
    Condition { scope: scope.to_owned(), kind, status: false, reason, message: message.into() }
}

/// Returns a status with the given conditions and all other fields empty.
pub(crate) fn status(meta: &Meta, key: Option<Key>, mut conditions: Vec<Condition>) -> ObjectStatus {
    conditions.sort_by(|a, b| (&a.scope, a.kind).cmp(&(&b.scope, b.kind)));
    ObjectStatus {
        object: meta.object.clone(),
        generation: meta.generation,
        key,
        gateway: None,
        asks: None,
        conditions,
        listeners: Vec::new(),
        attached_sets: 0,
        parents: Vec::new(),
        features: &[],
    }
}
