//! Intent: the configuration that users declared, independent of the Kubernetes types.
//!
//! Each Kubernetes object becomes one [`Object`]. The `api` crate applies defaults and validates each field. References
//! to other objects are still unresolved; [`crate::compile`] resolves them.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use crate::snapshot::{
    self, HttpMatch, Retry, SessionAffinity, SessionPersistence, Timeouts, TlsVersions, TrafficDistribution,
};

mod access;
mod config_map;
mod experimental;
mod extensions;
mod finding;
mod gateway;
mod grant;
mod ingress;
mod ingress_tls;
mod kind;
mod mesh;
mod parameters;
mod policy;
mod policy_links;
mod references;
mod route_policy;
mod secret;
mod upstream;

#[doc(hidden)]
pub use crate::compat::intent::*;
pub use access::{AccessOptions, AuthHost, BasicAuthOptions, ExternalAuthOptions, GlobalAuth};
pub use config_map::{ConfigMap, ControllerSettings, StreamTarget};
pub use experimental::{BackendTrafficPolicy, TelemetryPolicy, XBackend, XBackendDestination};
pub use extensions::{NamedBackend, ObjectExtensions, SecretKey, TargetSelector};
pub use finding::{Finding, ObjectRejection, Severity};
pub use gateway::{ClientValidation, Frontend, Infrastructure, ListenerSet, RequestedAddress};
pub use grant::{GrantFrom, GrantTo, ReferenceGrant};
pub use ingress::VariableRules;
pub use ingress::{
    Canary, HttpsRedirect, Ingress, IngressOptions, IngressPath, IngressPathType, IngressTls, RestoredEffects,
    UpstreamTlsOptions,
};
pub use ingress_tls::{ClientCertificateOptions, HostTlsOptions};
pub use kind::ObjectKind;
pub use mesh::Pod;
pub use parameters::{GatewayParameters, IngressParameters, ServiceParameters, ServiceType};
pub use policy::{AuthorizationPolicy, BackendTlsPolicy, PolicyTarget};
pub(crate) use references::REFERENCED_KINDS;
pub use route_policy::{
    ApiKeysPolicy, BasicAuthPolicy, DeclaredKeys, JwtPolicy, JwtProviderPolicy, OidcPolicy, ProviderUrl, RoutePolicy,
};
pub use secret::{Certificate, TrustBundle};
pub use upstream::{MirrorOptions, ServiceHost, UpstreamOptions, cluster_service};

pub use crate::snapshot::{LabelRequirement, LabelSelector, Passwords};

/// Identifies an object. Cluster-scoped kinds have an empty namespace.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ObjectRef {
    /// The kind.
    pub kind: ObjectKind,
    /// The namespace; empty for cluster-scoped kinds.
    pub namespace: Arc<str>,
    /// The name.
    pub name: Arc<str>,
}

impl ObjectRef {
    /// A reference from its parts.
    pub fn new(kind: ObjectKind, namespace: &str, name: &str) -> Self {
        ObjectRef { kind, namespace: namespace.into(), name: name.into() }
    }
}

impl fmt::Display for ObjectRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.namespace.is_empty() {
            write!(f, "{} {}", self.kind.name(), self.name)
        } else {
            write!(f, "{} {}/{}", self.kind.name(), self.namespace, self.name)
        }
    }
}

/// The metadata of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Meta {
    /// Its kind, namespace and name.
    pub object: ObjectRef,
    /// `metadata.generation`, or 0 if the source has none. In directory mode, the snapshot counts generations.
    pub generation: u64,
    /// `metadata.creationTimestamp` in seconds since the epoch; `None` means "equal age".
    pub created: Option<i64>,
    /// `metadata.labels`, where the kind needs them (Namespace, Gateway, Pod), and the [`Meta::extensions`].
    pub labels: BTreeMap<String, String>,
}

/// A user's object.
#[derive(Clone, Debug, PartialEq)]
pub struct Object {
    /// Name, generation, age.
    pub meta: Meta,
    /// The kind-specific content.
    pub spec: Spec,
}

/// The part of an object that differs by kind.
#[derive(Clone, Debug, PartialEq)]
pub enum Spec {
    /// A GatewayClass.
    GatewayClass(GatewayClass),
    /// A Gateway.
    Gateway(Gateway),
    /// An HTTPRoute.
    HttpRoute(HttpRoute),
    /// A GRPCRoute, represented as an HTTPRoute that matches the paths of gRPC calls.
    GrpcRoute(HttpRoute),
    /// A BackendTLSPolicy.
    BackendTlsPolicy(BackendTlsPolicy),
    /// A ListenerSet.
    ListenerSet(ListenerSet),
    /// A TLSRoute, represented as an HTTPRoute with one rule that matches everything.
    TlsRoute(HttpRoute),
    /// A TCPRoute, represented as an HTTPRoute without hostnames.
    TcpRoute(HttpRoute),
    /// A UDPRoute, represented as an HTTPRoute without hostnames.
    UdpRoute(HttpRoute),
    /// A ReferenceGrant.
    ReferenceGrant(ReferenceGrant),
    /// An IngressClass.
    IngressClass(IngressClass),
    /// An Ingress.
    Ingress(Ingress),
    /// A Service.
    Service(Service),
    /// An EndpointSlice.
    EndpointSlice(EndpointSlice),
    /// A TLS Secret; the private key is not here, only its public half.
    Certificate(Certificate),
    /// A ConfigMap with CA certificates, or a Secret that holds only those.
    TrustBundle(TrustBundle),
    /// Any other ConfigMap.
    ConfigMap(ConfigMap),
    /// A Secret with an htpasswd file.
    Passwords(Passwords),
    /// A Namespace. Only its labels are used.
    Namespace,
    /// A GatewayParameters.
    GatewayParameters(GatewayParameters),
    /// A Pod.
    Pod(Pod),
    /// An XMesh, which has the same fields as a GatewayClass.
    Mesh(GatewayClass),
    /// A NetworkPolicy, as peers evaluate it.
    NetworkPolicy(snapshot::NetworkPolicy),
    /// An AuthorizationPolicy.
    AuthorizationPolicy(AuthorizationPolicy),
    /// A RoutePolicy.
    RoutePolicy(Box<RoutePolicy>),
    /// An XBackend.
    XBackend(XBackend),
    /// An XBackendTrafficPolicy.
    BackendTrafficPolicy(BackendTrafficPolicy),
    /// An XTelemetryPolicy.
    TelemetryPolicy(TelemetryPolicy),
    /// Any other Secret: its values by key.
    OpaqueSecret(BTreeMap<String, snapshot::SecretValue>),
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

/// A GatewayClass as declared.
#[derive(Clone, Debug, PartialEq)]
pub struct GatewayClass {
    /// `spec.controllerName`.
    pub controller_name: String,
    /// `spec.parametersRef`.
    pub parameters: Option<ObjectReference>,
}

/// An IngressClass as declared.
#[derive(Clone, Debug, PartialEq)]
pub struct IngressClass {
    /// `spec.controller`.
    pub controller: String,
    /// Annotation `ingressclass.kubernetes.io/is-default-class: "true"`.
    pub is_default: bool,
    /// Annotation `meshgate.dev/also-serves`: other classes whose Ingresses this class also serves.
    pub also: Vec<String>,
    /// `spec.parameters`: the parameters of the implicit Gateway that its Ingresses share.
    pub parameters: Option<ObjectReference>,
}

/// A Gateway as declared.
#[derive(Clone, Debug, PartialEq)]
pub struct Gateway {
    /// `spec.gatewayClassName`.
    pub class: String,
    /// `spec.listeners`, in order.
    pub listeners: Vec<Listener>,
    /// `spec.tls.frontend`: client certificate validation by port. Each listener has a copy for its own port.
    pub frontend: Frontend,
    /// `spec.allowedListeners.namespaces`: the namespaces whose ListenerSets may attach.
    pub allowed_listeners: AllowedNamespaces,
    /// `spec.tls.backend.clientCertificateRef`: the client certificate for upstream TLS.
    pub client_certificate: Option<ObjectReference>,
    /// `spec.infrastructure.parametersRef`.
    pub parameters: Option<ObjectReference>,
    /// `spec.defaultScope` is `All`: the Gateway accepts routes with `useDefaultGateways`.
    pub is_default: bool,
    /// `spec.addresses`, in order.
    pub addresses: Vec<RequestedAddress>,
    /// The rest of `spec.infrastructure`.
    pub infrastructure: Infrastructure,
}

/// A listener as declared.
#[derive(Clone, Debug, PartialEq)]
pub struct Listener {
    /// `name`.
    pub name: String,
    /// `port`, 1 to 65535.
    pub port: u16,
    /// `protocol`, as written: `HTTP`, `HTTPS`, `TLS`, `TCP`, `UDP`, or one that compile reports as
    /// unsupported.
    pub protocol: String,
    /// `hostname`, lower case; `None` matches every host.
    pub hostname: Option<String>,
    /// `tls.mode` is Terminate (the default) when true; Passthrough when false.
    pub tls_terminate: bool,
    /// `tls.certificateRefs`.
    pub certificates: Vec<ObjectReference>,
    /// TLS versions, from `tls.options`.
    pub versions: TlsVersions,
    /// The client certificate validation from `spec.tls.frontend` that applies to its port.
    pub clients: Option<ClientValidation>,
    /// `allowedRoutes.namespaces`.
    pub allowed_namespaces: AllowedNamespaces,
    /// `allowedRoutes.kinds` by (group, kind); empty means "what the protocol implies".
    pub allowed_kinds: Vec<(String, String)>,
    /// `filters.requests`, in order: [`Filter::ExternalAuth`] and [`Filter::Policy`].
    pub filters: Vec<Filter>,
    /// Unsupported settings, as a field path within the listener (`.filters`) and a message. A listener with any is
    /// rejected, because ignoring them could admit traffic that they were meant to block.
    pub unsupported: Vec<(String, String)>,
}

/// `allowedRoutes.namespaces.from`.
#[derive(Clone, Debug, PartialEq)]
pub enum AllowedNamespaces {
    /// Only the Gateway's own namespace (the default).
    Same,
    /// Every namespace.
    All,
    /// No namespace.
    None,
    /// Namespaces whose labels match.
    Selector(LabelSelector),
}

/// A reference to a Secret, a ConfigMap or parameters. The compiler reports other kinds as unsupported.
#[derive(Clone, Debug, PartialEq)]
pub struct ObjectReference {
    /// API group; empty is core.
    pub group: String,
    /// Kind.
    pub kind: String,
    /// Namespace; `None` is the referrer's own.
    pub namespace: Option<String>,
    /// Name.
    pub name: String,
}

/// An HTTPRoute as declared.
#[derive(Clone, Debug, PartialEq)]
pub struct HttpRoute {
    /// `spec.parentRefs`.
    pub parents: Vec<ParentRef>,
    /// `spec.hostnames`, lower case. If empty, the route inherits the listener's hostname.
    pub hostnames: Vec<String>,
    /// `spec.rules`, in order.
    pub rules: Vec<HttpRule>,
}

/// The parent name that stands for all default Gateways (`useDefaultGateways: All`). No real object can have it.
pub const DEFAULT_GATEWAYS: &str = "";

/// A parent of a route.
#[derive(Clone, Debug, PartialEq)]
pub struct ParentRef {
    /// API group, defaulted.
    pub group: String,
    /// Kind, defaulted to `Gateway`.
    pub kind: String,
    /// Namespace; `None` is the route's own.
    pub namespace: Option<String>,
    /// Name, or [`DEFAULT_GATEWAYS`].
    pub name: String,
    /// `sectionName`: one listener only.
    pub section_name: Option<String>,
    /// `port`: listeners on this port only.
    pub port: Option<u16>,
}

/// A rule of an HTTPRoute. An empty `matches` has been defaulted to the prefix `/`.
#[derive(Clone, Debug, PartialEq)]
pub struct HttpRule {
    /// `name`.
    pub name: Option<String>,
    /// The rule applies if any of these matches.
    pub matches: Vec<HttpMatch>,
    /// Filters of the rule, in order.
    pub filters: Vec<Filter>,
    /// `backendRefs`.
    pub backends: Vec<BackendRef>,
    /// `timeouts`.
    pub timeouts: Timeouts,
    /// `retry`.
    pub retry: Option<Retry>,
    /// `sessionPersistence`. The compiler gives an unnamed session a default name.
    pub session: Option<SessionPersistence>,
    /// Unsupported settings, as field path and value (`filters[0].type: "ExtensionRef"`). A rule with any responds with
    /// 500, because an ignored filter would fail open.
    pub unsupported: Vec<(String, String)>,
}

/// A filter as declared.
#[derive(Clone, Debug, PartialEq)]
pub enum Filter {
    /// A filter without references to other objects.
    Plain(snapshot::Filter),
    /// `RequestMirror`.
    Mirror {
        /// Position in its list, for findings.
        index: usize,
        /// The backend that gets the copies. Its weight and filters are ignored.
        backend: BackendRef,
        /// The denominator of the fraction of requests to mirror.
        denominator: u32,
        /// The numerator of that fraction.
        numerator: u32,
    },
    /// `ExternalAuth`.
    ExternalAuth {
        /// Position in its list, for findings.
        index: usize,
        /// The authorization service.
        backend: BackendRef,
        /// The other settings. Its target is not resolved yet.
        filter: snapshot::ExternalAuth,
    },
    /// An `ExtensionRef` to a RoutePolicy of the same namespace.
    Policy {
        /// Position in its list, for findings.
        index: usize,
        /// The policy's name.
        name: String,
    },
}

/// A backend as declared.
#[derive(Clone, Debug, PartialEq)]
pub struct BackendRef {
    /// API group; empty is core.
    pub group: String,
    /// Kind: `Service`, `XBackend`, or one that compile reports as unsupported.
    pub kind: String,
    /// Namespace; `None` is the route's own.
    pub namespace: Option<String>,
    /// Name.
    pub name: String,
    /// Port by number or, from an Ingress, by name.
    pub port: Option<PortRef>,
    /// Weight, 0 to 1,000,000; default 1.
    pub weight: u32,
    /// Filters of this backend only.
    pub filters: Vec<Filter>,
}

/// A Service's port, by number or name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PortRef {
    /// By number.
    Number(u16),
    /// By name.
    Name(String),
}

/// A Service as declared.
#[derive(Clone, Debug, PartialEq)]
pub struct Service {
    /// `spec.ports`.
    pub ports: Vec<ServicePort>,
    /// The name of an `ExternalName` Service, in lower case.
    pub external_name: Option<String>,
    /// For an `ExternalName` Service: each TCP `port` that has a numeric `targetPort`, with that.
    pub external_ports: Vec<(u16, u16)>,
    /// `sessionAffinity`.
    pub affinity: SessionAffinity,
    /// `trafficDistribution`.
    pub distribution: TrafficDistribution,
    /// `internalTrafficPolicy` is `Local`.
    pub internal_local: bool,
    /// `clusterIPs`. Empty if the source has none, as in a manifest that was never applied.
    pub cluster_ips: Vec<IpAddr>,
    /// `clusterIP: None`: clients connect to pod addresses directly.
    pub headless: bool,
    /// Annotation `meshgate.dev/proxy-protocol: v2`: pods get the client's address in a PROXY protocol header.
    pub proxy_protocol: bool,
}

/// A port of a Service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServicePort {
    /// Name; empty for a single unnamed port.
    pub name: String,
    /// Number.
    pub port: u16,
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: String,
    /// `appProtocol`, for instance `kubernetes.io/h2c`.
    pub app_protocol: Option<String>,
}

/// An EndpointSlice as declared.
#[derive(Clone, Debug, PartialEq)]
pub struct EndpointSlice {
    /// Label `kubernetes.io/service-name`: the Service it belongs to.
    pub service: Option<String>,
    /// Ports: (name, number, protocol).
    pub ports: Vec<(String, u16, String)>,
    /// The endpoints.
    pub endpoints: Vec<crate::snapshot::Endpoint>,
}
