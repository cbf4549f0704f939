//! The released objects. [`crate::object`] describes their fields.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use super::object_kind::ObjectKind;
use crate::intent::{
    AllowedNamespaces, ApiKeysPolicy, BackendRef, BackendTlsPolicy, BackendTrafficPolicy, Certificate, EndpointSlice,
    Frontend, GatewayClass, GlobalAuth, HttpRule, Infrastructure, IngressClass, IngressOptions, IngressPath,
    IngressTls, JwtPolicy, Listener, ListenerSet, ObjectReference, ParentRef, Passwords, PolicyTarget, PortRef,
    ProviderUrl, ReferenceGrant, RequestedAddress, ServiceParameters, ServicePort, Severity, TelemetryPolicy,
    TrustBundle, XBackend,
};
use crate::snapshot::{
    self, ClaimRules, ErrorPage, ExternalAccess, NamedPort, Parameters, PolicySettings, SessionAffinity, TlsVersions,
    TrafficDistribution, TrafficSettings, Transport,
};

/// Identifies an object. Cluster-scoped kinds have an empty namespace.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ObjectRef {
    pub kind: ObjectKind,
    pub namespace: Arc<str>,
    pub name: Arc<str>,
}

/// The metadata of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Meta {
    pub object: ObjectRef,
    pub generation: u64,
    pub created: Option<i64>,
    pub labels: BTreeMap<String, String>,
}

/// A user's object.
#[derive(Clone, Debug, PartialEq)]
pub struct Object {
    pub meta: Meta,
    pub spec: Spec,
}

/// The part of an object that differs by kind.
#[derive(Clone, Debug, PartialEq)]
pub enum Spec {
    GatewayClass(GatewayClass),
    Gateway(Gateway),
    HttpRoute(HttpRoute),
    GrpcRoute(HttpRoute),
    BackendTlsPolicy(BackendTlsPolicy),
    ListenerSet(ListenerSet),
    TlsRoute(HttpRoute),
    TcpRoute(HttpRoute),
    UdpRoute(HttpRoute),
    ReferenceGrant(ReferenceGrant),
    IngressClass(IngressClass),
    Ingress(Ingress),
    Service(Service),
    EndpointSlice(EndpointSlice),
    Certificate(Certificate),
    TrustBundle(TrustBundle),
    ConfigMap(ConfigMap),
    Passwords(Passwords),
    Namespace,
    GatewayParameters(GatewayParameters),
    Pod(Pod),
    Mesh(GatewayClass),
    NetworkPolicy(snapshot::NetworkPolicy),
    AuthorizationPolicy(AuthorizationPolicy),
    RoutePolicy(Box<RoutePolicy>),
    XBackend(XBackend),
    BackendTrafficPolicy(BackendTrafficPolicy),
    TelemetryPolicy(TelemetryPolicy),
    OpaqueSecret(BTreeMap<String, snapshot::SecretValue>),
}

/// The rejection of an object's current version. Its last known good version, if any, stays in use.
#[derive(Clone, Debug, PartialEq)]
pub struct ObjectRejection {
    pub generation: u64,
    pub message: String,
    pub draft: Option<Box<Object>>,
}

/// A problem with one object, described for its owner.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Finding {
    pub code: &'static str,
    pub severity: Severity,
    pub object: Option<ObjectRef>,
    pub field: String,
    pub message: String,
    pub origin: String,
}

/// A Gateway as declared.
#[derive(Clone, Debug, PartialEq)]
pub struct Gateway {
    pub class: String,
    pub listeners: Vec<Listener>,
    pub frontend: Frontend,
    pub allowed_listeners: AllowedNamespaces,
    pub client_certificate: Option<ObjectReference>,
    pub parameters: Option<ObjectReference>,
    pub is_default: bool,
    pub addresses: Vec<RequestedAddress>,
    pub infrastructure: Infrastructure,
}

/// An HTTPRoute as declared.
#[derive(Clone, Debug, PartialEq)]
pub struct HttpRoute {
    pub parents: Vec<ParentRef>,
    pub hostnames: Vec<String>,
    pub rules: Vec<HttpRule>,
}

/// An Ingress as declared.
#[derive(Clone, Debug, PartialEq)]
pub struct Ingress {
    pub class: Option<String>,
    pub default_backend: Option<BackendRef>,
    pub paths: Vec<IngressPath>,
    pub tls: Vec<IngressTls>,
    pub options: Box<IngressOptions>,
}

/// A Service as declared.
#[derive(Clone, Debug, PartialEq)]
pub struct Service {
    pub ports: Vec<ServicePort>,
    pub external_name: Option<String>,
    pub external_ports: Vec<(u16, u16)>,
    pub affinity: SessionAffinity,
    pub distribution: TrafficDistribution,
    pub internal_local: bool,
    pub cluster_ips: Vec<IpAddr>,
    pub headless: bool,
    pub proxy_protocol: bool,
}

/// A Pod's identity and addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pod {
    pub addresses: Vec<IpAddr>,
    pub node: String,
    pub service_account: String,
    pub host_network: bool,
    pub ended: bool,
    pub ready: bool,
    pub ports: Vec<NamedPort>,
    pub runtime_class: Option<String>,
    pub plain_ports: Vec<(Transport, u16)>,
    pub probe_ports: Vec<u16>,
}

/// A ConfigMap without CA certificates. What its data means depends on the object that names it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConfigMap {
    pub data: BTreeMap<String, String>,
    pub settings: Arc<ControllerSettings>,
}

/// The keys of an ingress-nginx controller's ConfigMap, with ingress-nginx's defaults for the absent ones.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ControllerSettings {
    pub is_recognized: bool,
    pub parameters: Parameters,
    pub traffic: TrafficSettings,
    pub tls_versions: TlsVersions,
    pub defaults: IngressOptions,
    pub no_ssl_redirect: bool,
    pub retry_non_idempotent: bool,
    pub allows_other_namespaces: bool,
    pub global_auth: GlobalAuth,
    pub redirect_status: Option<u16>,
    pub add_headers: Option<ObjectRef>,
    pub proxy_set_headers: Option<ObjectRef>,
    pub forbidden: BTreeMap<&'static str, &'static str>,
    pub restrictions: Vec<&'static str>,
    pub unenforced: Vec<String>,
    pub findings: Vec<Finding>,
}

/// A value in a map of TCP or UDP ports: `NAMESPACE/SERVICE:PORT[:PROXY[:PROXY]]`.
#[derive(Clone, Debug, PartialEq)]
pub struct StreamTarget {
    pub service: ObjectRef,
    pub port: PortRef,
    pub reads_proxy_header: bool,
    pub sends_proxy_header: bool,
}

/// A GatewayParameters object: overrides of the operator's configuration for one Gateway or class.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GatewayParameters {
    pub service: ServiceParameters,
    pub parameters: Parameters,
    pub full_header_match: Option<bool>,
    pub external: ExternalAccess,
    pub ingress: IngressParameters,
    pub default_policy: Option<String>,
    pub is_placeholder: bool,
}

/// What the flags of an ingress-nginx controller set for all of its Ingresses. An operator chooses these objects by
/// naming the parameters in an IngressClass, so they need no ReferenceGrant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IngressParameters {
    pub config_map: Option<ObjectRef>,
    pub tcp_services: Option<ObjectRef>,
    pub udp_services: Option<ObjectRef>,
    pub default_certificate: Option<ObjectRef>,
    pub terminates_all: bool,
    pub default_backend: Option<ObjectRef>,
    pub auth_services: Vec<ObjectRef>,
}

/// An AuthorizationPolicy: access rules for pods or Gateways in its namespace.
#[derive(Clone, Debug, PartialEq)]
pub struct AuthorizationPolicy {
    pub policy: snapshot::AuthorizationPolicy,
    pub broken: Option<String>,
}

/// A RoutePolicy.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RoutePolicy {
    pub targets: Vec<PolicyTarget>,
    pub filters: Vec<snapshot::Filter>,
    pub basic_auth: Option<BasicAuthPolicy>,
    pub api_keys: Option<ApiKeysPolicy>,
    pub jwt: Option<JwtPolicy>,
    pub oidc: Option<OidcPolicy>,
    pub settings: PolicySettings,
    pub error_pages: Vec<(ErrorPage, Option<BackendRef>)>,
    pub broken: Option<String>,
}

/// `spec.basicAuth`.
#[derive(Clone, Debug, PartialEq)]
pub struct BasicAuthPolicy {
    pub secret: ObjectReference,
    pub realm: String,
}

/// `spec.oidc`. [`snapshot::Oidc`] describes the fields that are copied there.
#[derive(Clone, Debug, PartialEq)]
pub struct OidcPolicy {
    pub issuer: ProviderUrl,
    pub client_id: String,
    pub client_secret: Option<(ObjectReference, String)>,
    pub scopes: Vec<String>,
    pub callback_path: String,
    pub logout_path: String,
    pub after_logout_path: String,
    pub cookie_domain: Option<String>,
    pub session_lifetime: std::time::Duration,
    pub forward_access_token: bool,
    pub claims: ClaimRules,
}

impl Spec {
    /// The spec of a route of any kind.
    pub fn as_route(&self) -> Option<&HttpRoute> {
        match self {
            Spec::HttpRoute(route)
            | Spec::GrpcRoute(route)
            | Spec::TlsRoute(route)
            | Spec::TcpRoute(route)
            | Spec::UdpRoute(route) => Some(route),
            _ => None,
        }
    }
}

impl IngressParameters {
    /// All objects that are named.
    pub fn references(&self) -> impl Iterator<Item = &ObjectRef> {
        [&self.config_map, &self.tcp_services, &self.udp_services, &self.default_certificate, &self.default_backend]
            .into_iter()
            .flatten()
            .chain(&self.auth_services)
    }
}
