//! The `ExternalAuth` filter of rules, backends and listeners (GEP-1494).

use serde::{Deserialize, Serialize};

use super::lenient::{or_default, text};

/// `externalAuth`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ExternalAuthFilter {
    /// `HTTP` or `GRPC`.
    #[serde(deserialize_with = "text")]
    pub protocol: Option<String>,
    /// The authorization service.
    #[serde(deserialize_with = "or_default")]
    pub backend_ref: BackendObjectReference,
    /// For `HTTP`.
    pub http: Option<HttpAuth>,
    /// For `GRPC`.
    pub grpc: Option<GrpcAuth>,
    /// How much of the request's body the service gets.
    #[serde(deserialize_with = "or_default")]
    pub forward_body: ForwardBody,
}

/// The settings of an authorization service that speaks HTTP.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HttpAuth {
    /// A prefix for the request's path.
    #[serde(deserialize_with = "text")]
    pub path: Option<String>,
    /// Further headers of the request that the service gets.
    #[serde(deserialize_with = "or_default")]
    pub allowed_headers: Vec<String>,
    /// The headers of the service's response that the backend gets; empty means all.
    #[serde(deserialize_with = "or_default")]
    pub allowed_response_headers: Vec<String>,
}

/// The settings of an authorization service that speaks Envoy's `ext_authz`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GrpcAuth {
    /// The headers of the request that the service gets; empty means all.
    #[serde(deserialize_with = "or_default")]
    pub allowed_headers: Vec<String>,
}

/// `forwardBody`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ForwardBody {
    /// The largest body in bytes; `None` and 0 send no body.
    pub max_size: Option<i64>,
}

/// A backend that a filter or a policy calls.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BackendObjectReference {
    /// API group; empty is core.
    #[serde(deserialize_with = "or_default")]
    pub group: String,
    /// Kind; `None` is `Service`.
    #[serde(deserialize_with = "text")]
    pub kind: Option<String>,
    /// Namespace; `None` is the referrer's own.
    #[serde(deserialize_with = "text")]
    pub namespace: Option<String>,
    /// Name.
    #[serde(deserialize_with = "or_default")]
    pub name: String,
    /// Port.
    pub port: Option<i64>,
}
