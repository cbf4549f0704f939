//! The header of a snapshot, the keys of its [resources](crate::resource), and the parts that resources are made of.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::sanitize::Cidr;

mod access;
mod access_rules;
mod auth;
mod authentication;
mod authorization_rules;
mod backend_settings;
mod blocklist;
mod client_certificate;
mod compression;
mod cookie_attributes;
mod enrollment;
mod exclusion;
mod external;
pub mod feature;
mod filter;
mod host;
mod ingress_behavior;
mod key;
mod key_set;
mod labels;
mod mesh;
mod message_changes;
mod moved_hosts;
mod network_identity;
mod node_set;
mod policy;
mod policy_binding;
mod rate_limit;
mod removed_node;
mod request_match;
mod responses;
mod route;
mod route_policy;
pub mod rules;
mod sandbox;
mod service;
mod service_exposure;
mod service_selector;
mod standby;
mod tls;
mod tls_host;
mod tracing;
mod traffic;
mod upstream;

#[doc(hidden)]
pub use crate::compat::snapshot::*;
pub use access::{BasicAuth, ClientLimits, ClientRanges, ExternalAuth, Passwords};
pub use access_rules::{AccessMethod, AccessRules, ClaimRule, Exemption, LoginOptions, ProviderEndpoints};
pub use auth::{AuthCache, AuthOptions, AuthProtocol, LocalHost, StandardAuth};
pub use authentication::{ApiKeys, ClaimRequirement, ClaimRules, CredentialSource, Jwt, JwtKeys, JwtProvider, Oidc};
pub(crate) use authorization_rules::Principal;
pub use authorization_rules::{AuthorizationRules, SourceMatch, TrafficRule};
pub use backend_settings::{BackendSettings, HealthCheck};
pub use blocklist::{Blocklist, ValuePatterns};
pub use client_certificate::{
    CertificateForwarding, ClientCertificateCheck, ClientCertificateMode, ClientCertificateRules,
};
pub use compression::{Coding, CodingSettings, Compression, MAX_COMPRESSION_LEVEL};
pub use cookie_attributes::CookieAttributes;
pub use enrollment::{ForeignPolicy, MeshMode, NamespaceMesh, PodMesh};
pub use exclusion::{ExclusionError, MAX_EXCLUSIONS, OutboundExclusion};
pub use external::{AddressScope, ExternalAccess, ExternalTarget};
pub use filter::*;
pub(crate) use host::covers_host;
pub use host::{HostPattern, Specificity};
pub use ingress_behavior::{CookieFormat, IngressBehavior, Inherited};
pub use key::{Key, Kind, Root};
pub use key_set::{KeySet, KeySource, LoginEndpoints};
pub use labels::{LabelRequirement, LabelSelector, Labels};
pub use mesh::{Frontend, NamedPort, Workload};
pub use message_changes::{BodyChanges, HeaderTemplate, HiddenErrors, TextReplacement, UrlChange};
pub use moved_hosts::MovedHosts;
pub use network_identity::NetworkIdentity;
pub use node_set::{KeyGenerations, NodeSelector, NodeSet};
pub use policy::{
    AuthorizationRule, AuthorizationSource, AuthorizationTarget, HttpAttributes, NetworkPeer, NetworkPolicy,
    NetworkPort, NetworkRule, PathRange,
};
pub use policy_binding::{ClassDefault, PolicyBinding, PolicyScope};
pub use rate_limit::{RateLimit, RateLimitKey};
pub use removed_node::RemovedNode;
pub use request_match::{HeaderCondition, InspectedRequest, RequestMatch};
pub(crate) use request_match::{Readings, is_method_override, method_overrides, names_method_override};
pub use responses::{DirectResponse, ErrorPage, PageContent};
pub use route::{
    Attachment, Backend, BackendTarget, HttpMatch, PathMatch, Retry, RouteHost, RpcMatch, Rule, SameSite,
    SessionCookie, SessionPersistence, StringMatch, Timeouts, ValueMatch,
};
pub(crate) use route_policy::key_sources;
pub use route_policy::{
    CompressionSettings, ListenerFilter, ListenerPolicies, PolicySettings, RetrySettings, RoutePolicy, SecretValue,
};
pub use sandbox::{MAX_SANDBOXES, Sandbox};
pub use service::{
    AppProtocol, Endpoint, EndpointSlice, RetryConstraint, ServicePort, SessionAffinity, TrafficDistribution,
};
pub use service_exposure::{NodePort, ServiceExposure};
pub use service_selector::{PodPort, ServiceSelector};
pub use standby::Standby;
pub use tracing::{AttributeSource, Tracing};

pub use tls::{
    Authorities, BackendTls, ClientValidation, ClientValidationMode, SubjectName, TlsVersion, TlsVersions, TrustBundle,
};
pub use tls_host::TlsHost;
pub use traffic::{Forwarding, PortSettings, ResponseDefaults, TrafficSettings};
pub use upstream::{Balancing, ErrorBackend, ErrorPages, Failover, FailoverConditions, MirrorRequest, ResponseRewrite};

/// A BLAKE3 digest.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct Digest(pub [u8; 32]);

impl fmt::Display for Digest {
    /// The first eight hexadecimal digits: enough to compare by eye.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().take(4).try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// A point in the history of a mesh: epoch first, then rev. Ordered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct SnapshotId {
    /// Increases with every leadership term.
    pub epoch: u64,
    /// Increases with every commit and is never reset within a mesh.
    pub rev: u64,
}

impl fmt::Display for SnapshotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.epoch, self.rev)
    }
}

/// The snapshot header that a leader signs. Its digests cover the whole state at one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotHeader {
    /// The mesh it belongs to.
    pub mesh_id: String,
    /// Its epoch and revision.
    pub id: SnapshotId,
    /// Digest of every resource under [`Root::Routes`].
    pub routes_root: Digest,
    /// Digest of every resource under [`Root::Endpoints`].
    pub endpoints_root: Digest,
}

/// A Gateway's overrides of the peers' client-facing configuration.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Parameters {
    /// Proxies that are trusted to report the client's address.
    pub trusted_proxies: Option<Arc<[Cidr]>>,
    /// The time allowed from the first byte of a request head to the last.
    pub header_timeout: Option<Duration>,
    /// How long a connection may be idle between requests.
    pub idle_timeout: Option<Duration>,
    /// Whether requests are written to the access log, if one is configured.
    pub access_log: Option<bool>,
    /// Which TCP connections start with a PROXY protocol header.
    pub proxy_protocol: Option<ProxyProtocol>,
    /// `Some(false)`: HTTP/3 is not advertised, and the Gateway's Service has no port for it.
    pub http3: Option<bool>,
    /// Whether a path may have segments that only some backends read as `.` or `..`.
    pub allow_hidden_dot_segments: Option<bool>,
    /// Whether header names keep their case over HTTP/1.1.
    pub preserve_header_case: Option<bool>,
    /// The settings from the ConfigMaps of an IngressClass.
    pub traffic: Option<Arc<TrafficSettings>>,
    /// Whether pods get the certificate that a listener verified.
    pub forward_client_certificate: Option<CertificateForwarding>,
    /// The tracing settings of an XTelemetryPolicy.
    pub tracing: Option<Arc<Tracing>>,
}

impl Parameters {
    /// Whether the Gateway sets the `Client-Cert` header.
    pub fn forwards_certificates(&self) -> bool {
        self.forward_client_certificate.is_some_and(|what| what != CertificateForwarding::Disabled)
    }
}

/// The clients of a Gateway that send a PROXY protocol header.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ProxyProtocol {
    /// The addresses from which a header is read. If empty, none is.
    pub from: Arc<[Cidr]>,
    /// Whether they may also connect without a header.
    pub optional: bool,
}

/// The address on which a Gateway listens on each node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GatewayAddress {
    /// Directory mode `loopback`: 127.n.g.1 on node n; this is g, 1 to 254.
    Loopback(u8),
    /// The same addresses on every node (mode `pool`).
    Fixed(Vec<IpAddr>),
    /// The node's own address, with a node port for each Gateway port (modes `service` and `host`). Ports that are not
    /// listed are not bound.
    Node(Vec<TargetPort>),
    /// No address. Used for a [`Kind::Frontend`], whose connections are captured on their way to a Service.
    Captured,
}

/// Maps a Gateway's port to the port bound on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TargetPort {
    /// The port that listeners declare and clients connect to.
    pub port: u16,
    /// The transport protocol. TCP and UDP ports are independent.
    pub transport: Transport,
    /// The node's port.
    pub target: u16,
}

/// A transport protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub enum Transport {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
}

impl GatewayAddress {
    /// The port to bind for a port of the Gateway; `None` where it has none.
    pub fn target(&self, port: u16, transport: Transport) -> Option<u16> {
        match self {
            GatewayAddress::Captured => None,
            GatewayAddress::Loopback(_) | GatewayAddress::Fixed(_) => Some(port),
            GatewayAddress::Node(targets) => {
                { targets.iter().find(|target| (target.port, target.transport) == (port, transport)) }
                    .map(|target| target.target)
            }
        }
    }
}

/// A valid listener.
#[derive(Clone, Debug, PartialEq)]
pub struct Listener {
    /// Its name.
    pub name: String,
    /// Its port.
    pub port: u16,
    /// Its protocol.
    pub protocol: Protocol,
    /// The hosts that it serves.
    pub hostname: HostPattern,
    /// Keys of its [`Certificate`]s in declared order, if it terminates TLS.
    pub certificates: Vec<Key>,
    /// The allowed TLS versions, if it terminates TLS.
    pub versions: TlsVersions,
    /// Client certificate validation (HTTPS only).
    pub clients: Option<ClientValidation>,
    /// Its filters, and the RoutePolicies that cover it.
    pub policies: ListenerPolicies,
}

impl Listener {
    /// The certificates and trust bundles that it refers to.
    pub fn references(&self) -> impl Iterator<Item = &Key> {
        self.certificates.iter().chain(self.clients.iter().flat_map(|clients| &clients.trust))
    }
}

/// The protocol of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Protocol {
    /// HTTP/1.1 and, by prior knowledge, HTTP/2 without TLS.
    Http,
    /// HTTP/1.1 and HTTP/2 over TLS that the Gateway terminates.
    Https,
    /// Any protocol over TLS that the Gateway terminates.
    Tls,
    /// TLS that the backend terminates.
    TlsPassthrough,
    /// Anything over TCP.
    Tcp,
    /// Datagrams.
    Udp,
}

impl Protocol {
    /// The underlying transport.
    pub fn transport(self) -> Transport {
        match self {
            Protocol::Http | Protocol::Https | Protocol::Tls | Protocol::TlsPassthrough | Protocol::Tcp => {
                Transport::Tcp
            }
            Protocol::Udp => Transport::Udp,
        }
    }

    /// Whether SNI selects among the listeners of the port.
    pub fn is_tls(self) -> bool {
        matches!(self, Protocol::Https | Protocol::Tls | Protocol::TlsPassthrough)
    }

    /// Whether the Gateway terminates TLS.
    pub fn ends_tls(self) -> bool {
        matches!(self, Protocol::Https | Protocol::Tls)
    }

    /// Whether two listeners may share a port number: they have the same protocol, are told apart by SNI, or use
    /// different transports.
    pub fn shares_port(self, other: Protocol) -> bool {
        self == other || self.transport() != other.transport() || self.is_tls() && other.is_tls()
    }

    /// The name used in a listener's `protocol` field.
    pub fn name(self) -> &'static str {
        match self {
            Protocol::Http => "HTTP",
            Protocol::Https => "HTTPS",
            Protocol::Tls | Protocol::TlsPassthrough => "TLS",
            Protocol::Tcp => "TCP",
            Protocol::Udp => "UDP",
        }
    }
}

/// The public half of a TLS Secret.
#[derive(Clone, Debug, PartialEq)]
pub struct Certificate {
    /// DER certificates, leaf first.
    pub chain: Vec<Vec<u8>>,
    /// SHA-256 of the leaf's SubjectPublicKeyInfo; names the private key.
    pub key_hash: [u8; 32],
    /// DNS names of the leaf.
    pub dns_names: Vec<String>,
    /// notAfter in seconds since the epoch.
    pub not_after: i64,
}
