//! The fields of an object that the released specs lack. They travel as JSON in a reserved label of the released
//! [`Meta`], and never leave the process.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::object_kind::ObjectKind;
use super::objects::Meta;
use crate::intent::{BackendRef, PortRef, SecretKey};
use crate::object;
use crate::snapshot::{
    AccessRules, AuthorizationRules, ExtendedSettings, IngressBehavior, LabelSelector, MovedHosts, NetworkIdentity,
    OutboundExclusion, ServiceExposure, ServiceSelector, feature,
};

/// Because of the `=`, this is no valid Kubernetes label, and [`Labels`](crate::snapshot::Labels) leaves it out.
pub(super) const LABEL: &str = "=extensions";

/// The extensions of one object.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ObjectExtensions {
    /// The [`feature`] of each restriction in here.
    pub needs: BTreeSet<u32>,
    /// For a RoutePolicy.
    pub settings: ExtendedSettings,
    /// For a RoutePolicy.
    pub access: AccessRules,
    /// For a RoutePolicy: `targetSelectors`.
    pub selectors: Vec<TargetSelector>,
    /// For a RoutePolicy: how many of its targets, at the end of the list, the compiler has added for those selectors.
    pub(super) selected: usize,
    /// For a RoutePolicy: `externalAuth.backendRef`.
    pub auth_backend: Option<NamedBackend>,
    /// For a RoutePolicy: `oidc.clientIDRef`.
    pub client_id: Option<SecretKey>,
    /// For a RoutePolicy: `basicAuth.secretRef.key`.
    pub password_key: Option<String>,
    /// For a RoutePolicy: whether the URL of its login's provider is that of a key set.
    pub skips_discovery: bool,
    /// For an AuthorizationPolicy, in place of its own rules.
    pub authorization: Option<AuthorizationRules>,
    /// For a route: it stands in for a rejected one, and is served only if it is closed or a policy restricts it.
    pub is_stand_in: bool,
    /// For GatewayParameters: `trustedHops`.
    pub trusted_hops: Option<u32>,
    /// For GatewayParameters: `accessLogFields`.
    pub log_fields: Vec<String>,
    /// For GatewayParameters: `ingress.tlsOffloaded`.
    pub is_tls_offloaded: bool,
    /// For GatewayParameters: `ingress.movedHosts`.
    pub moved_hosts: Option<MovedHosts>,
    /// For GatewayParameters: `nodeSelector`.
    pub node_selector: Option<LabelSelector>,
    /// For GatewayParameters: `networkPolicy`.
    pub network_identity: Option<NetworkIdentity>,
    /// For an Ingress: what its annotations say.
    pub ingress: IngressBehavior,
    /// For a Service.
    pub exposure: ServiceExposure,
    /// For a Service, if it has a selector.
    pub pods: Option<ServiceSelector>,
    /// For a Pod: the annotation `meshgate.dev/exclude-outbound`.
    pub excluded: Vec<OutboundExclusion>,
    /// For a Pod without an address: the UID by which the container runtime knows it.
    pub sandbox_uid: Option<String>,
    /// For a Pod: whether it is being deleted.
    pub is_terminating: bool,
}

impl ObjectExtensions {
    /// Whether these GatewayParameters limit where their Gateways run, or which pods they reach.
    pub fn confines_gateways(&self) -> bool {
        self.node_selector.is_some() || self.network_identity.is_some()
    }
}

/// Selects objects of one kind in a policy's namespace.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TargetSelector {
    kind: String,
    labels: LabelSelector,
}

impl TargetSelector {
    /// A selector from its parts.
    pub fn new(kind: ObjectKind, labels: LabelSelector) -> Self {
        TargetSelector { kind: kind.name().to_owned(), labels }
    }

    /// The kind that it selects.
    pub fn kind(&self) -> Option<ObjectKind> {
        ObjectKind::ALL.iter().copied().find(|kind| kind.name() == self.kind)
    }

    /// Whether it selects an object of the policy's namespace.
    pub fn selects(&self, object: &Meta) -> bool {
        self.to_current().is_some_and(|selector| selector.selects(&object.to_current()))
    }

    pub(super) fn to_current(&self) -> Option<object::TargetSelector> {
        Some(object::TargetSelector::new(self.kind()?.to_current(), self.labels.clone()))
    }
}

/// A Service's port or an XBackend.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NamedBackend {
    group: String,
    kind: String,
    namespace: Option<String>,
    name: String,
    port: Option<u16>,
}

impl From<BackendRef> for NamedBackend {
    fn from(BackendRef { group, kind, namespace, name, port, .. }: BackendRef) -> Self {
        let port = if let Some(PortRef::Number(number)) = port { Some(number) } else { None };
        NamedBackend { group, kind, namespace, name, port }
    }
}

impl From<NamedBackend> for BackendRef {
    fn from(NamedBackend { group, kind, namespace, name, port }: NamedBackend) -> Self {
        BackendRef { group, kind, namespace, name, port: port.map(PortRef::Number), weight: 1, filters: Vec::new() }
    }
}

impl Meta {
    /// Decodes the object's extensions. If they are unreadable, they are a restriction that no peer can enforce.
    pub fn extensions(&self) -> ObjectExtensions {
        let Some(text) = self.labels.get(LABEL) else { return ObjectExtensions::default() };
        let closed = |_| ObjectExtensions { needs: [feature::UNSUPPORTED].into(), ..ObjectExtensions::default() };
        serde_json::from_str(text).unwrap_or_else(closed)
    }

    /// Replaces the object's extensions, including any that a manifest spelled out as a label.
    pub fn set_extensions(&mut self, extensions: &ObjectExtensions) {
        if *extensions == ObjectExtensions::default() {
            self.labels.remove(LABEL);
        } else {
            self.labels.insert(LABEL.to_owned(), serde_json::to_string(extensions).unwrap_or_default());
        }
    }

    /// Whether the object's extensions have a restriction.
    pub fn has_extended_restriction(&self) -> bool {
        !self.extensions().needs.is_empty()
    }
}
