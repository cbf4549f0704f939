//! Resource keys and kinds.

use std::fmt;
use std::sync::Arc;

use super::Frontend;

/// The kind of a resource. Codes are part of the wire format and never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    /// A [`Gateway`](crate::resource::Gateway) (code 1).
    Gateway,
    /// A [`Route`](crate::resource::Route) made from an HTTPRoute (code 2).
    HttpRoute,
    /// A [`Route`](crate::resource::Route) made from an Ingress (code 3).
    Ingress,
    /// A [`Service`](crate::resource::Service) (code 4).
    Service,
    /// A [`Certificate`](super::Certificate) (code 5).
    Certificate,
    /// An [`EndpointSlice`](super::EndpointSlice) (code 6).
    Endpoints,
    /// A [`TrustBundle`](super::TrustBundle) (code 7), named after the kind and name of its source: `secret/NAME`.
    TrustBundle,
    /// A [`TlsHost`](super::TlsHost) (code 8); see there for the format of its name.
    TlsHost,
    /// A [`Route`](crate::resource::Route) made from a GRPCRoute (code 16).
    GrpcRoute,
    /// A [`Route`](crate::resource::Route) made from a TLSRoute (code 20).
    TlsRoute,
    /// A [`Route`](crate::resource::Route) made from a TCPRoute (code 21).
    TcpRoute,
    /// A [`Route`](crate::resource::Route) made from a UDPRoute (code 22).
    UdpRoute,
    /// A [`Gateway`](crate::resource::Gateway) that represents a Service with attached routes (code 24). [`Frontend`] gives the
    /// format of its name.
    Frontend,
    /// The [`Labels`](super::Labels) of a namespace (code 32).
    Namespace,
    /// A [`NetworkPolicy`](super::NetworkPolicy) (code 33).
    NetworkPolicy,
    /// An [`AuthorizationPolicy`](crate::resource::AuthorizationPolicy) (code 34).
    AuthorizationPolicy,
    /// A [`RoutePolicy`](crate::resource::RoutePolicy) (code 35).
    RoutePolicy,
    /// A [`KeySet`](crate::resource::KeySet) (code 36), named after its [`KeySource`](super::KeySource).
    KeySet,
    /// The enrollment of a namespace in the ambient mesh. The namespace is the key's name.
    NamespaceMesh,
    /// A [`Workload`](super::Workload) (code 0x8001), named after its pod.
    Workload,
    /// A kind without a variant. Unless it [is known](Kind::is_known), it is stored and relayed, but never interpreted.
    Other(u16),
}

/// The root digest, of the two in a snapshot header, that covers a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Root {
    /// Gateways, routes, services, certificates, policies.
    Routes,
    /// Endpoints and workloads, which change a hundred times as often.
    Endpoints,
}

impl Kind {
    /// The one resource with the [default policies of classes](super::ClassDefault). Its namespace and name are empty.
    pub const CLASS_DEFAULTS: Kind = Kind::Other(37);
    /// The address ranges: a resource for each node, by its name, and one without a name for Services.
    pub const ADDRESS_PLAN: Kind = Kind::Other(38);
    /// A resource for each node that has a zone, by its name.
    pub const NODE: Kind = Kind::Other(39);
    /// A resource for each node selector in use, by a hash of it.
    pub const NODE_SET: Kind = Kind::Other(40);
    /// The resources among which the [deleted Nodes](super::RemovedNode) are divided.
    pub const REMOVED_NODES: Kind = Kind::Other(42);
    /// A [`ClusterNetworkPolicy`](crate::resource::ClusterNetworkPolicy). Its namespace is empty.
    pub const CLUSTER_NETWORK_POLICY: Kind = Kind::Other(44);
    /// An [`EgressPolicy`](crate::resource::EgressPolicy).
    pub const EGRESS_POLICY: Kind = Kind::Other(45);

    /// Whether this version can read resources of this kind.
    pub fn is_known(self) -> bool {
        !matches!(self, Kind::Other(_))
            || matches!(
                self,
                Kind::CLASS_DEFAULTS
                    | Kind::ADDRESS_PLAN
                    | Kind::NODE
                    | Kind::NODE_SET
                    | Kind::REMOVED_NODES
                    | Kind::CLUSTER_NETWORK_POLICY
                    | Kind::EGRESS_POLICY
            )
    }

    /// The code on the wire.
    pub fn code(self) -> u16 {
        match self {
            Kind::Gateway => 1,
            Kind::HttpRoute => 2,
            Kind::Ingress => 3,
            Kind::Service => 4,
            Kind::Certificate => 5,
            Kind::Endpoints => 6,
            Kind::TrustBundle => 7,
            Kind::TlsHost => 8,
            Kind::GrpcRoute => 16,
            Kind::TlsRoute => 20,
            Kind::TcpRoute => 21,
            Kind::UdpRoute => 22,
            Kind::Frontend => 24,
            Kind::Namespace => 32,
            Kind::NetworkPolicy => 33,
            Kind::AuthorizationPolicy => 34,
            Kind::RoutePolicy => 35,
            Kind::KeySet => 36,
            Kind::Workload => 0x8001,
            Kind::NamespaceMesh => 0x8002,
            Kind::Other(code) => code,
        }
    }

    /// The kind of a code. Unknown codes become [`Kind::Other`], so that no peer drops resources of a newer version.
    pub fn from_code(code: u16) -> Self {
        match code {
            1 => Kind::Gateway,
            2 => Kind::HttpRoute,
            3 => Kind::Ingress,
            4 => Kind::Service,
            5 => Kind::Certificate,
            6 => Kind::Endpoints,
            7 => Kind::TrustBundle,
            8 => Kind::TlsHost,
            16 => Kind::GrpcRoute,
            20 => Kind::TlsRoute,
            21 => Kind::TcpRoute,
            22 => Kind::UdpRoute,
            24 => Kind::Frontend,
            32 => Kind::Namespace,
            33 => Kind::NetworkPolicy,
            34 => Kind::AuthorizationPolicy,
            35 => Kind::RoutePolicy,
            36 => Kind::KeySet,
            0x8001 => Kind::Workload,
            0x8002 => Kind::NamespaceMesh,
            other => Kind::Other(other),
        }
    }

    /// Whether this is a [`Route`](crate::resource::Route) for opaque connections or datagrams.
    pub fn is_layer4(self) -> bool {
        matches!(self, Kind::TlsRoute | Kind::TcpRoute | Kind::UdpRoute)
    }

    /// The root that covers it. Codes from 0x8000 on belong to `Endpoints`, so that a peer that
    /// does not know a kind still computes the same roots.
    pub fn root(self) -> Root {
        match self {
            Kind::Endpoints | Kind::Workload | Kind::NamespaceMesh => Root::Endpoints,
            Kind::Other(code) if code >= 0x8000 => Root::Endpoints,
            _ => Root::Routes,
        }
    }

    /// The name users see.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Gateway => "Gateway",
            Kind::HttpRoute => "HTTPRoute",
            Kind::Ingress => "Ingress",
            Kind::Service | Kind::IMPLICIT_ROUTE => "Service",
            Kind::Certificate => "Secret",
            Kind::Endpoints => "EndpointSlice",
            Kind::TrustBundle => "TrustBundle",
            Kind::TlsHost => "TLSHost",
            Kind::GrpcRoute => "GRPCRoute",
            Kind::TlsRoute => "TLSRoute",
            Kind::TcpRoute => "TCPRoute",
            Kind::UdpRoute => "UDPRoute",
            Kind::Frontend => "Frontend",
            Kind::Namespace => "Namespace",
            Kind::NetworkPolicy => "NetworkPolicy",
            Kind::AuthorizationPolicy => "AuthorizationPolicy",
            Kind::RoutePolicy => "RoutePolicy",
            Kind::KeySet => "KeySet",
            Kind::NamespaceMesh => "NamespaceMesh",
            Kind::Workload => "Pod",
            Kind::CLASS_DEFAULTS => "ClassDefaults",
            Kind::ADDRESS_PLAN => "AddressPlan",
            Kind::NODE => "Node",
            Kind::NODE_SET => "NodeSet",
            Kind::REMOVED_NODES => "RemovedNodes",
            Kind::CLUSTER_NETWORK_POLICY => "ClusterNetworkPolicy",
            Kind::EGRESS_POLICY => "EgressPolicy",
            Kind::Other(_) => "Unknown",
        }
    }
}

/// Names one resource.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Key {
    /// The kind.
    pub kind: Kind,
    /// The namespace; empty for cluster-scoped objects.
    pub namespace: Arc<str>,
    /// The name.
    pub name: Arc<str>,
}

impl Key {
    /// Follows a ServiceImport's name in the name of its Service. A real Service cannot have a dot in its name.
    pub(crate) const IMPORT_SUFFIX: &str = ".serviceimport";
    /// Follows an InferencePool's name in the name of its Service.
    pub(crate) const POOL_SUFFIX: &str = ".inferencepool";
    /// The kinds that are published as a Service and still spelled as themselves, each with its suffix.
    pub const SERVICE_SUFFIXES: [(&str, &str); 2] =
        [("ServiceImport", Key::IMPORT_SUFFIX), ("InferencePool", Key::POOL_SUFFIX)];

    /// A key from its parts.
    pub fn new(kind: Kind, namespace: &str, name: &str) -> Self {
        Key { kind, namespace: namespace.into(), name: name.into() }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match Frontend::of(self) {
            Some(frontend) => frontend.fmt(f),
            None if self.kind == Kind::CLUSTER_NETWORK_POLICY => write!(f, "{} {}", self.kind.name(), self.name),
            None => write!(f, "{} {}/{}", self.kind.name(), self.namespace, self.name),
        }
    }
}
