//! Services and their endpoints.

use std::net::IpAddr;
use std::time::Duration;

use super::{BackendTls, Key};

/// `trafficDistribution`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum TrafficDistribution {
    /// No preference.
    #[default]
    Any,
    /// Prefer endpoints in the client's zone (`PreferSameZone`, `PreferClose`).
    PreferSameZone,
    /// Prefer endpoints on the client's node, then those in its zone.
    PreferSameNode,
}

/// A port of a Service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServicePort {
    /// Name; joins it to the ports of EndpointSlices.
    pub name: String,
    /// Number.
    pub port: u16,
    /// The application protocol of the pods.
    pub app: AppProtocol,
    /// Upstream TLS settings, if any.
    pub tls: Option<BackendTls>,
    /// The pods expect a PROXY protocol v2 header with the client's address.
    pub proxy_protocol: bool,
}

/// The application protocol of the pods behind a port (`appProtocol`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum AppProtocol {
    /// HTTP/1.1, the default.
    #[default]
    Http1,
    /// HTTP/2 without TLS (`kubernetes.io/h2c`).
    H2c,
}

/// `sessionAffinity`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum SessionAffinity {
    /// Any endpoint.
    #[default]
    None,
    /// The same endpoint for the same client address.
    ClientIp {
        /// For this long after its last request (`clientIP.timeoutSeconds`, 3 hours by default).
        timeout: Duration,
    },
}

/// The endpoints of a Service, or a part of them.
#[derive(Clone, Debug, PartialEq)]
pub struct EndpointSlice {
    /// The Service they belong to.
    pub service: Key,
    /// TCP ports: (name, number).
    pub ports: Vec<(String, u16)>,
    /// UDP ports: (name, number).
    pub udp: Vec<(String, u16)>,
    /// The endpoints.
    pub endpoints: Vec<Endpoint>,
}

/// One endpoint: a pod, or an address that was written by hand.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Its address.
    pub address: IpAddr,
    /// The node it runs on, if known.
    pub node: Option<String>,
    /// Its zone, if known.
    pub zone: Option<String>,
    /// The pod's name, for display.
    pub pod: Option<String>,
    /// `conditions.ready` (default true).
    pub ready: bool,
    /// `conditions.serving` (default: as ready).
    pub serving: bool,
    /// `conditions.terminating` (default false).
    pub terminating: bool,
    /// `hints.forZones`: the zones whose clients should use it; empty is all.
    pub for_zones: Vec<String>,
    /// `hints.forNodes`: the nodes whose clients should use it; empty is all.
    pub for_nodes: Vec<String>,
    /// When the leader saw it become ready, in Unix seconds. Slow start counts from then.
    pub ready_since: Option<u64>,
}

/// The `retryConstraint` of an XBackendTrafficPolicy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RetryConstraint {
    /// The largest share of retries among the requests of one `interval`, in percent.
    pub percent: u32,
    /// The time over which that share is measured.
    pub interval: Duration,
    /// The retries that are allowed in each `min_interval`, whatever their share.
    pub min_retries: u32,
    /// See `min_retries`.
    pub min_interval: Duration,
}
