//! meshgate's GatewayParameters, the target of a `parametersRef`.

use serde::{Deserialize, Serialize};

use super::lenient::{or_default, text};
use super::open_enum;

/// `spec` of a GatewayParameters.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GatewayParametersSpec {
    /// Settings for the Service that is created for a Gateway.
    #[serde(deserialize_with = "or_default")]
    pub service: ServiceParameters,
    /// CIDR ranges of proxies that are trusted to report client addresses; `None` uses the peer's configuration.
    pub trusted_proxies: Option<Vec<String>>,
    /// Whether to write requests to the access log, if the peer has one.
    pub access_log: Option<bool>,
    /// Timeouts towards clients.
    #[serde(deserialize_with = "or_default")]
    pub timeouts: ClientTimeouts,
}

/// A GatewayParameters.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GatewayParameters {
    /// The specification.
    #[serde(deserialize_with = "or_default")]
    pub spec: GatewayParametersSpec,
}

/// `spec.service`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ServiceParameters {
    /// Its type.
    #[serde(rename = "type")]
    pub kind: Option<GatewayServiceType>,
    /// The load balancer implementation to use.
    #[serde(deserialize_with = "text")]
    pub load_balancer_class: Option<String>,
    /// Selects the nodes to which the load balancer sends traffic.
    pub external_traffic_policy: Option<TrafficPolicy>,
}

/// `spec.timeouts`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClientTimeouts {
    /// Maximum time from the first to the last byte of a request head.
    #[serde(deserialize_with = "text")]
    pub request_headers: Option<String>,
    /// Maximum idle time of a connection between requests.
    #[serde(deserialize_with = "text")]
    pub idle: Option<String>,
}

open_enum! {
    /// `type` of a Gateway's Service.
    GatewayServiceType { LoadBalancer, ClusterIP }
}

open_enum! {
    /// `externalTrafficPolicy` of a Gateway's Service.
    TrafficPolicy { Local, Cluster }
}
