//! TLSRoute, TCPRoute and UDPRoute, with the fields that all supported versions share.

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};

use super::lenient::{or_default, text};
use super::{BackendReference, ParentReference, resource};

/// A TLSRoute.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TlsRoute {
    /// Standard object metadata.
    #[serde(deserialize_with = "or_default")]
    pub metadata: ObjectMeta,
    /// The specification.
    #[serde(deserialize_with = "or_default")]
    pub spec: StreamRouteSpec,
}

/// A TCPRoute.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TcpRoute {
    /// Standard object metadata.
    #[serde(deserialize_with = "or_default")]
    pub metadata: ObjectMeta,
    /// The specification.
    #[serde(deserialize_with = "or_default")]
    pub spec: StreamRouteSpec,
}

/// A UDPRoute.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UdpRoute {
    /// Standard object metadata.
    #[serde(deserialize_with = "or_default")]
    pub metadata: ObjectMeta,
    /// The specification.
    #[serde(deserialize_with = "or_default")]
    pub spec: StreamRouteSpec,
}

resource!(TlsRoute, "v1", NamespaceResourceScope);
resource!(TcpRoute, "v1", NamespaceResourceScope);
resource!(UdpRoute, "v1", NamespaceResourceScope);

/// `spec` of a TLSRoute, TCPRoute or UDPRoute.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StreamRouteSpec {
    /// The parents that the route attaches to.
    #[serde(deserialize_with = "or_default")]
    pub parent_refs: Vec<ParentReference>,
    /// Server names; only a TLSRoute has them.
    #[serde(deserialize_with = "or_default")]
    pub hostnames: Vec<String>,
    /// The rule.
    #[serde(deserialize_with = "or_default")]
    pub rules: Vec<StreamRule>,
    /// The scope of default Gateways that the route also attaches to (experimental).
    #[serde(deserialize_with = "text")]
    pub use_default_gateways: Option<String>,
}

/// A rule without matches.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StreamRule {
    /// Name.
    #[serde(deserialize_with = "text")]
    pub name: Option<String>,
    /// Backends.
    #[serde(deserialize_with = "or_default")]
    pub backend_refs: Vec<BackendReference>,
}
