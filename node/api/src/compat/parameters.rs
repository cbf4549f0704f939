//! The released serde types of GatewayParameters.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::types::lenient::{or_default, text};
use crate::types::open_enum;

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
    /// Which connections start with a PROXY protocol header; `None` uses the peer's configuration.
    pub proxy_protocol: Option<ProxyProtocol>,
    /// How regular expressions in header matches apply.
    pub header_regex_match: Option<HeaderRegexMatch>,
    /// Whether to offer HTTP/3, if the peers serve it.
    pub http3: Option<bool>,
    /// Whether a path may have segments that only some backends read as `.` or `..`.
    pub allow_hidden_dot_segments: Option<bool>,
    /// Whether header names keep their case over HTTP/1.1.
    pub preserve_header_case: Option<bool>,
    /// Whether pods get the certificate that a listener verified.
    pub forward_client_certificate: Option<ForwardClientCertificate>,
    /// Which backends outside the cluster are allowed. It counts only in the parameters of a class.
    #[serde(deserialize_with = "or_default")]
    pub external_backends: ExternalBackends,
    /// Settings for all Ingresses of an IngressClass.
    #[serde(deserialize_with = "or_default")]
    pub ingress: IngressParameters,
    /// The RoutePolicy that applies to all routes.
    pub default_policy: Option<DefaultPolicy>,
}

/// `spec.defaultPolicy`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DefaultPolicy {
    /// The name of a RoutePolicy in the namespace of the parameters.
    #[serde(deserialize_with = "or_default")]
    pub name: String,
}

/// `spec.externalBackends`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ExternalBackends {
    /// Whether ExternalName Services, outside mirrors and private addresses are allowed.
    #[serde(deserialize_with = "or_default")]
    pub enabled: bool,
    /// CIDR ranges that are allowed although they are loopback, link-local or node addresses.
    #[serde(deserialize_with = "or_default")]
    pub allowed_ranges: Vec<String>,
}

/// `spec.ingress`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct IngressParameters {
    /// The ConfigMap of an ingress-nginx controller.
    pub config_map: Option<NamespacedName>,
    /// The ConfigMap that maps TCP ports to Services.
    pub tcp_services: Option<NamespacedName>,
    /// The ConfigMap that maps UDP ports to Services.
    pub udp_services: Option<NamespacedName>,
    /// The Secret for hosts that have no certificate.
    pub default_certificate: Option<NamespacedName>,
    /// Whether the `ssl-passthrough` annotation applies; it does by default.
    pub ssl_passthrough: Option<bool>,
    /// The Service for requests that match no path, and for error pages.
    pub default_backend: Option<NamespacedName>,
    /// The Services that `auth-url` may name from any namespace.
    #[serde(deserialize_with = "or_default")]
    pub auth_services: Vec<NamespacedName>,
}

/// An object whose kind follows from the field that names it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NamespacedName {
    /// Its namespace; `None` is that of the parameters.
    #[serde(deserialize_with = "text")]
    pub namespace: Option<String>,
    /// Its name.
    #[serde(deserialize_with = "or_default")]
    pub name: String,
}

/// `spec.proxyProtocol`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProxyProtocol {
    /// Whether the header is expected.
    pub mode: Option<ProxyProtocolMode>,
    /// CIDR ranges that the mode applies to; `None` means all addresses.
    pub from: Option<Vec<String>>,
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
    /// Its name.
    #[serde(deserialize_with = "text")]
    pub name: Option<String>,
    /// Its labels.
    #[serde(deserialize_with = "or_default")]
    pub labels: BTreeMap<String, String>,
    /// Its annotations.
    #[serde(deserialize_with = "or_default")]
    pub annotations: BTreeMap<String, String>,
    /// The address to request from the load balancer.
    #[serde(rename = "loadBalancerIP", deserialize_with = "text")]
    pub load_balancer_ip: Option<String>,
    /// CIDR ranges of the clients that the load balancer admits.
    pub load_balancer_source_ranges: Option<Vec<String>>,
    /// Whether an IngressClass keeps it without Ingresses.
    #[serde(deserialize_with = "or_default")]
    pub keep_without_ingresses: bool,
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
    GatewayServiceType { LoadBalancer, ClusterIP, NodePort }
}

open_enum! {
    /// `externalTrafficPolicy` of a Gateway's Service.
    TrafficPolicy { Local, Cluster }
}

open_enum! {
    /// `spec.proxyProtocol.mode`.
    ProxyProtocolMode { Required, Optional, Disabled }
}

open_enum! {
    /// `spec.headerRegexMatch`.
    HeaderRegexMatch { Partial, Full }
}

open_enum! {
    /// `spec.forwardClientCertificate`.
    ForwardClientCertificate { Disabled, Leaf, Chain }
}
