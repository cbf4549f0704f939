//! The fields of a resource that the released resource types lack.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::sanitize::Cidr;
#[cfg(doc)]
use crate::snapshot::Kind;
use crate::snapshot::{
    AccessRules, BodyChanges, ClassDefault, ForeignPolicy, HeaderTemplate, HiddenErrors, IngressBehavior, Key,
    MovedHosts, OutboundExclusion, ProviderEndpoints, Resource, ServiceExposure, ServiceSelector, UrlChange,
};

/// The extensions of one resource.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Extensions {
    /// The [feature](crate::snapshot::feature) of each restriction in here. A reader that lacks one closes what the resource covers.
    pub needs: BTreeSet<u32>,
    /// For [`Kind::RoutePolicy`].
    pub settings: ExtendedSettings,
    /// For [`Kind::RoutePolicy`].
    pub access: AccessRules,
    /// For [`Kind::AuthorizationPolicy`], in place of its own rules.
    pub authorization: Option<crate::snapshot::AuthorizationRules>,
    /// For [`Kind::Gateway`], if NetworkPolicies apply to its traffic.
    pub network_identity: Option<crate::snapshot::NetworkIdentity>,
    /// For [`Kind::KeySet`]: the endpoints that [`LoginEndpoints`](crate::snapshot::LoginEndpoints) lacks.
    pub endpoints: ProviderEndpoints,
    /// For [`Kind::Gateway`]: the position of the client in `X-Forwarded-For`, from 1 for the last entry.
    pub trusted_hops: Option<u32>,
    /// For [`Kind::Gateway`]: the [fields](crate::log_fields) of its requests in the access log. Empty is the default.
    pub log_fields: Vec<String>,
    /// For the [`Kind::Gateway`] of an IngressClass: it replaces ingress-nginx, and behaves like it.
    pub replaces_nginx: bool,
    /// For the [`Kind::Gateway`] of an IngressClass.
    pub moved_hosts: Option<MovedHosts>,
    /// For [`Kind::Ingress`].
    pub ingress: IngressBehavior,
    /// For [`Kind::Service`].
    pub exposure: ServiceExposure,
    /// For [`Kind::Service`], if it has a selector.
    pub pods: Option<ServiceSelector>,
    /// For [`Kind::Service`]: the ports that get an [implicit route](Kind::IMPLICIT_ROUTE).
    pub http_ports: BTreeSet<u16>,
    /// For [`Kind::Workload`]: the destinations that are not captured in the pod.
    pub excluded: Vec<OutboundExclusion>,
    /// For the [`Kind::Workload`] of a host-network pod: its addresses, which are its node's.
    pub host_addresses: Vec<IpAddr>,
    /// For the [`Kind::Workload`] of a pod outside the mesh.
    pub foreign_policy: ForeignPolicy,
    /// For [`Kind::CLASS_DEFAULTS`]: one entry for each class that has a default policy.
    pub class_defaults: Vec<ClassDefault>,
    /// For [`Kind::NODE`].
    pub zone: Option<Arc<str>>,
    /// For [`Kind::Gateway`]: the nodes that serve it, unless all do.
    pub node_selector: Option<crate::snapshot::NodeSelector>,
    /// For [`Kind::NODE_SET`].
    pub node_set: Option<Arc<crate::snapshot::NodeSet>>,
    /// For [`Kind::REMOVED_NODES`].
    pub removed_nodes: Vec<crate::snapshot::RemovedNode>,
    /// For [`Kind::ADDRESS_PLAN`]: the ranges from which a node's pods, or Services, get their addresses.
    pub ranges: Vec<Cidr>,
    /// For [`Kind::ADDRESS_PLAN`]: addresses that the node claims for enrolled pods, contrary to what is published.
    pub contested: Vec<IpAddr>,
}

/// The settings of a RoutePolicy that [`PolicySettings`](crate::snapshot::PolicySettings) lacks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ExtendedSettings {
    /// `requestBuffering`.
    pub request_buffering: Option<bool>,
    /// `sessionCookie`.
    pub session_cookie: Option<crate::snapshot::CookieAttributes>,
    /// `rewrite`.
    pub rewrite: Option<UrlChange>,
    /// `redirect`.
    pub redirect: Option<UrlChange>,
    /// `requestHeaders`.
    pub request_headers: Vec<HeaderTemplate>,
    /// The entries of `responseHeaders.set` that have a template.
    pub response_headers: Vec<HeaderTemplate>,
    /// `successHeaders`.
    pub success_headers: Option<Vec<HeaderTemplate>>,
    /// `responseBody`.
    pub response_body: Option<BodyChanges>,
    /// `maxHeadSize`, in bytes.
    pub max_head_size: Option<u64>,
    /// `refuseTrace`.
    pub refuses_trace: Option<bool>,
    /// Whether `corsHandling` is `IngressNginx`.
    pub has_nginx_cors: Option<bool>,
    /// `backend.unverifiedTLS`.
    pub uses_unverified_tls: Option<bool>,
    /// `hideErrors`.
    pub hidden_errors: Option<HiddenErrors>,
}

/// A resource with its extensions. Cheap to clone.
#[derive(Clone, Debug, PartialEq)]
pub struct ExtendedResource {
    resource: Arc<Resource>,
    /// `None` if they are empty.
    extensions: Option<Arc<Extensions>>,
}

impl ExtendedResource {
    /// Joins the two parts. A kind that has no variant in [`Resource`] uses [`Resource::Unknown`].
    pub fn new(resource: Resource, extensions: Extensions) -> Self {
        let extensions = (extensions != Extensions::default()).then(|| Arc::new(extensions));
        ExtendedResource { resource: Arc::new(resource), extensions }
    }

    /// The part that the released types hold.
    pub fn resource(&self) -> &Arc<Resource> {
        &self.resource
    }

    /// That part, to change it.
    pub fn resource_mut(&mut self) -> &mut Resource {
        Arc::make_mut(&mut self.resource)
    }

    /// The extensions, unless they are empty.
    pub fn extensions(&self) -> Option<&Arc<Extensions>> {
        self.extensions.as_ref()
    }

    /// The rules of an AuthorizationPolicy, whichever part has them.
    pub fn authorization_rules(&self) -> Option<crate::snapshot::AuthorizationRules> {
        let Resource::AuthorizationPolicy(policy) = &*self.resource else { return None };
        let own = || crate::snapshot::AuthorizationRules::new(false, policy.rules.iter().map(Into::into).collect());
        Some(self.extensions.as_ref().and_then(|it| it.authorization.clone()).unwrap_or_else(own))
    }

    /// The resource for a reader that gets no extensions. If they have a restriction, a route or policy is closed.
    pub fn without_extensions(self) -> Resource {
        let mut resource = Arc::unwrap_or_clone(self.resource);
        if self.extensions.is_some_and(|extensions| !extensions.needs.is_empty()) {
            resource.close();
        }
        resource
    }
}

impl From<Arc<Resource>> for ExtendedResource {
    fn from(resource: Arc<Resource>) -> Self {
        ExtendedResource { resource, extensions: None }
    }
}

impl From<Resource> for ExtendedResource {
    fn from(resource: Resource) -> Self {
        Arc::new(resource).into()
    }
}

/// A resource that is new or changed (`Some`), or gone (`None`).
pub type ExtendedChange = (Key, Option<ExtendedResource>);
