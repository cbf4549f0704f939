//! The table of the Kubernetes kinds that meshgate reads.
//!
//! Translation, the watches, the admin API and `meshctl` all take their facts about a kind from here. [`ObjectKind`]
//! is generated from the table, so a kind cannot exist without its row.

const CERTIFICATES: &str = "certificates.k8s.io";
const CORE: &str = "";
const DISCOVERY: &str = "discovery.k8s.io";
const GATEWAY: &str = "gateway.networking.k8s.io";
const GATEWAY_EXPERIMENTAL: &str = "gateway.networking.x-k8s.io";
const INFERENCE: &str = "inference.networking.k8s.io";
const MESHGATE: &str = "meshgate.dev";
const MULTICLUSTER: &str = "multicluster.x-k8s.io";
const NETWORKING: &str = "networking.k8s.io";
const NETWORK_POLICY: &str = "policy.networking.k8s.io";

enum Scope {
    Namespaced,
    Cluster,
}

/// One row of the table. The accessors of [`ObjectKind`] describe the columns.
struct Row {
    name: &'static str,
    group: &'static str,
    versions: &'static [&'static str],
    plural: &'static str,
    short_names: &'static [&'static str],
    scope: Scope,
}

/// Generates [`ObjectKind`], its list of variants and its row lookup.
macro_rules! kinds {
    ($($variant:ident: $name:literal, $group:ident, $versions:expr, $plural:literal, $short:expr, $scope:ident;)*) => {
        /// A Kubernetes kind that meshgate reads.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum ObjectKind {
            $(#[doc = concat!("`", $name, "`.")] $variant,)*
        }

        impl ObjectKind {
            /// All kinds, in sort order.
            pub const ALL: &'static [ObjectKind] = &[$(ObjectKind::$variant),*];

            const fn row(self) -> &'static Row {
                match self {
                    $(ObjectKind::$variant => &Row {
                        name: $name,
                        group: $group,
                        versions: &$versions,
                        plural: $plural,
                        short_names: &$short,
                        scope: Scope::$scope,
                    },)*
                }
            }
        }
    };
}

// The order of the rows is the sort order of objects, so add a new kind at the end.
kinds! {
    // Variant: kind, group, versions, plural, short names, scope.
    GatewayClass: "GatewayClass", GATEWAY, ["v1", "v1beta1"], "gatewayclasses", ["gc"], Cluster;
    Gateway: "Gateway", GATEWAY, ["v1", "v1beta1"], "gateways", ["gtw", "gw"], Namespaced;
    HttpRoute: "HTTPRoute", GATEWAY, ["v1", "v1beta1"], "httproutes", ["hr"], Namespaced;
    GrpcRoute: "GRPCRoute", GATEWAY, ["v1"], "grpcroutes", [], Namespaced;
    BackendTlsPolicy: "BackendTLSPolicy", GATEWAY, ["v1", "v1alpha3"], "backendtlspolicies", ["btlspolicy"], Namespaced;
    ListenerSet: "ListenerSet", GATEWAY, ["v1"], "listenersets", ["lset"], Namespaced;
    TlsRoute: "TLSRoute", GATEWAY, ["v1", "v1alpha3", "v1alpha2"], "tlsroutes", [], Namespaced;
    TcpRoute: "TCPRoute", GATEWAY, ["v1", "v1alpha2"], "tcproutes", [], Namespaced;
    UdpRoute: "UDPRoute", GATEWAY, ["v1", "v1alpha2"], "udproutes", [], Namespaced;
    ReferenceGrant: "ReferenceGrant", GATEWAY, ["v1", "v1beta1"], "referencegrants", ["refgrant"], Namespaced;
    IngressClass: "IngressClass", NETWORKING, ["v1"], "ingressclasses", [], Cluster;
    Ingress: "Ingress", NETWORKING, ["v1"], "ingresses", ["ing"], Namespaced;
    Service: "Service", CORE, ["v1"], "services", ["svc"], Namespaced;
    EndpointSlice: "EndpointSlice", DISCOVERY, ["v1"], "endpointslices", [], Namespaced;
    Secret: "Secret", CORE, ["v1"], "secrets", [], Namespaced;
    ConfigMap: "ConfigMap", CORE, ["v1"], "configmaps", ["cm"], Namespaced;
    Namespace: "Namespace", CORE, ["v1"], "namespaces", ["ns"], Cluster;
    GatewayParameters: "GatewayParameters", MESHGATE, ["v1alpha1"], "gatewayparameters", [], Namespaced;
    Pod: "Pod", CORE, ["v1"], "pods", ["po"], Namespaced;
    Mesh: "XMesh", GATEWAY_EXPERIMENTAL, ["v1alpha1"], "xmeshes", ["mesh"], Cluster;
    NetworkPolicy: "NetworkPolicy", NETWORKING, ["v1"], "networkpolicies", ["netpol"], Namespaced;
    AuthorizationPolicy: "AuthorizationPolicy", MESHGATE, ["v1alpha1"], "authorizationpolicies", [], Namespaced;
    ExperimentalListenerSet: "XListenerSet", GATEWAY_EXPERIMENTAL, ["v1alpha1"], "xlistenersets", [], Namespaced;
    RoutePolicy: "RoutePolicy", MESHGATE, ["v1alpha1"], "routepolicies", [], Namespaced;
    XBackend: "XBackend", GATEWAY_EXPERIMENTAL, ["v1alpha1"], "xbackends", [], Namespaced;
    BackendTrafficPolicy: "XBackendTrafficPolicy", GATEWAY_EXPERIMENTAL, ["v1alpha1"], "xbackendtrafficpolicies",
        ["xbtrafficpolicy"], Namespaced;
    TelemetryPolicy: "XTelemetryPolicy", GATEWAY_EXPERIMENTAL, ["v1alpha1"], "xtelemetrypolicies", [], Namespaced;
    ClusterTrustBundle: "ClusterTrustBundle", CERTIFICATES, ["v1", "v1beta1"], "clustertrustbundles", [], Cluster;
    ServiceImport: "ServiceImport", MULTICLUSTER, ["v1beta1", "v1alpha1"], "serviceimports", ["svcim"], Namespaced;
    InferencePool: "InferencePool", INFERENCE, ["v1"], "inferencepools", ["infpool"], Namespaced;
    ClusterNetworkPolicy: "ClusterNetworkPolicy", NETWORK_POLICY, ["v1beta1", "v1alpha2"], "clusternetworkpolicies",
        ["cnp"], Cluster;
    EgressPolicy: "EgressPolicy", MESHGATE, ["v1alpha1"], "egresspolicies", [], Namespaced;
}

impl ObjectKind {
    /// The `kind` of a manifest, for example `HTTPRoute`.
    pub const fn name(self) -> &'static str {
        self.row().name
    }

    /// The API group; empty for the core group.
    pub const fn group(self) -> &'static str {
        self.row().group
    }

    /// The API versions that meshgate accepts, the preferred one first. They all decode into the same type.
    pub const fn versions(self) -> &'static [&'static str] {
        self.row().versions
    }

    /// The resource name in API paths, for example `httproutes`.
    pub const fn plural(self) -> &'static str {
        self.row().plural
    }

    /// The abbreviations that `meshctl` accepts, for example `hr`.
    pub const fn short_names(self) -> &'static [&'static str] {
        self.row().short_names
    }

    /// Whether objects of this kind have a namespace. The others are cluster-scoped.
    pub const fn is_namespaced(self) -> bool {
        matches!(self.row().scope, Scope::Namespaced)
    }

    /// Whether reconcilers that are limited to some namespaces still read this kind in the whole cluster. The chart's
    /// roles repeat this list.
    pub const fn is_read_in_all_namespaces(self, is_ambient: bool) -> bool {
        match self {
            // Any pod can be a client, and an EndpointSlice can lead to any pod. Unread policies would allow both.
            ObjectKind::Pod | ObjectKind::NetworkPolicy | ObjectKind::AuthorizationPolicy => true,
            // An enrolled pod would reach the pods of an unread Service in plain text.
            ObjectKind::Service | ObjectKind::EndpointSlice => is_ambient,
            // A pod of any namespace can be enrolled.
            ObjectKind::EgressPolicy => true,
            _ => !self.is_namespaced(),
        }
    }

    /// Whether objects of this kind can be served. The others are read only to report that they have no effect.
    pub const fn is_supported(self) -> bool {
        !matches!(self, ObjectKind::ExperimentalListenerSet)
    }

    /// Whether this is a Gateway API route, which attaches to its parents through `parentRefs`.
    pub fn is_route(self) -> bool {
        self.name().ends_with("Route")
    }

    /// Whether objects of this kind hold data, such as certificates, that counts only where another object refers to it.
    pub const fn is_referenced_data(self) -> bool {
        matches!(self, ObjectKind::Secret | ObjectKind::ConfigMap | ObjectKind::ClusterTrustBundle)
    }

    /// Whether `meshctl policies` lists objects of this kind.
    pub fn is_policy(self) -> bool {
        self.name().ends_with("Policy")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn no_two_kinds_share_a_name() {
        let mut owners = BTreeMap::new();
        for &kind in ObjectKind::ALL {
            for name in [kind.name(), kind.plural()].iter().chain(kind.short_names()) {
                assert_eq!(*owners.entry(name.to_ascii_lowercase()).or_insert(kind), kind, "{name}");
            }
        }
    }
}
