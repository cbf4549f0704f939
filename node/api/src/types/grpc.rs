//! GRPCRoute. It shares its filter and backend types with HTTPRoute.

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};

use super::lenient::{or_default, text};
use super::route::{BackendReference, HttpRouteFilter, MatchType, ParentReference, ValueMatcher};
use super::{SessionPersistence, resource};

/// A GRPCRoute.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GrpcRoute {
    /// Standard object metadata.
    #[serde(deserialize_with = "or_default")]
    pub metadata: ObjectMeta,
    /// The specification.
    #[serde(deserialize_with = "or_default")]
    pub spec: GrpcRouteSpec,
}

resource!(GrpcRoute, "v1", NamespaceResourceScope);

/// `spec` of a GRPCRoute.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GrpcRouteSpec {
    /// The parents that the route attaches to.
    #[serde(deserialize_with = "or_default")]
    pub parent_refs: Vec<ParentReference>,
    /// Hostnames; if empty, those of the listener.
    #[serde(deserialize_with = "or_default")]
    pub hostnames: Vec<String>,
    /// Rules.
    #[serde(deserialize_with = "or_default")]
    pub rules: Vec<GrpcRouteRule>,
    /// The scope of default Gateways that the route also attaches to (experimental).
    #[serde(deserialize_with = "text")]
    pub use_default_gateways: Option<String>,
}

/// A rule.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GrpcRouteRule {
    /// Name.
    #[serde(deserialize_with = "text")]
    pub name: Option<String>,
    /// The matches, of which any one must apply; empty matches every call.
    #[serde(deserialize_with = "or_default")]
    pub matches: Vec<GrpcRouteMatch>,
    /// Filters.
    #[serde(deserialize_with = "or_default")]
    pub filters: Vec<HttpRouteFilter>,
    /// Backends.
    #[serde(deserialize_with = "or_default")]
    pub backend_refs: Vec<BackendReference>,
    /// Session persistence (experimental).
    pub session_persistence: Option<SessionPersistence>,
}

/// A match. A request must meet all of its conditions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GrpcRouteMatch {
    /// Service and method; `None` is all.
    pub method: Option<GrpcMethodMatch>,
    /// Headers.
    #[serde(deserialize_with = "or_default")]
    pub headers: Vec<ValueMatcher>,
}

/// A gRPC method match. At least one of `service` and `method` is required.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GrpcMethodMatch {
    /// The match type.
    #[serde(rename = "type")]
    pub kind: MatchType,
    /// Service with its package.
    #[serde(deserialize_with = "text")]
    pub service: Option<String>,
    /// Method.
    #[serde(deserialize_with = "text")]
    pub method: Option<String>,
}
