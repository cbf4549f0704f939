//! The parts of the [objects](crate::object) that users declared, independent of the Kubernetes types.

use crate::snapshot::{self, HttpMatch, Retry, SessionPersistence, Timeouts, TlsVersions};

mod access;
mod experimental;
mod gateway;
mod grant;
mod ingress;
mod ingress_tls;
mod parameters;
mod policy;
mod route_policy;
mod secret;
mod upstream;

#[doc(hidden)]
pub use crate::compat::intent::*;
pub use access::{AccessOptions, AuthHost, BasicAuthOptions, ExternalAuthOptions, GlobalAuth};
pub use experimental::{BackendTrafficPolicy, TelemetryPolicy, XBackend, XBackendDestination};
pub use gateway::{ClientValidation, Frontend, Infrastructure, ListenerSet, RequestedAddress};
pub use grant::{GrantFrom, GrantTo, ReferenceGrant};
pub use ingress::VariableRules;
pub use ingress::{
    Canary, HttpsRedirect, IngressOptions, IngressPath, IngressPathType, IngressTls, RestoredEffects,
    UpstreamTlsOptions,
};
pub use ingress_tls::{ClientCertificateOptions, HostTlsOptions};
pub use parameters::{ServiceParameters, ServiceType};
pub use policy::{BackendTlsPolicy, PolicyTarget};
pub use route_policy::{ApiKeysPolicy, DeclaredKeys, JwtPolicy, JwtProviderPolicy, ProviderUrl};
pub use secret::{Certificate, SecretKey, TrustBundle};
pub use upstream::{MirrorOptions, ServiceHost, UpstreamOptions, cluster_service};

pub use crate::snapshot::{LabelRequirement, LabelSelector, Passwords};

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
    /// Kind: `Service`, `XBackend`, `ServiceImport`, or one that compile reports as unsupported.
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

impl EndpointSlice {
    /// The label that ties a slice to a ServiceImport. Its value is in the labels of the slice's metadata.
    pub const IMPORT_LABEL: &str = "multicluster.kubernetes.io/service-name";
}

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Severity {
    /// The object works, but probably not as intended.
    Warning,
    /// The object, or a named part of it, is not served.
    Error,
}
