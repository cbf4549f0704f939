//! Output documents of `gateways`, `endpoints` and `certs`.

use jiff::Timestamp;
use meshgate_proto::admin as proto;
use serde::Serialize;

use super::{Head, some};
use crate::missing::Missing;
use crate::route_failures::RouteFailure;

/// Output of `gateways`.
#[derive(Debug, PartialEq, Serialize)]
pub struct Gateways {
    /// The snapshot that they come from.
    pub head: Option<Head>,
    /// The Gateways and Ingress classes.
    pub gateways: Vec<Gateway>,
    /// The peers whose sockets are not listed.
    pub missing: Vec<Missing>,
    /// Whether they come from an older peer, which lists only its own sockets.
    #[serde(skip)]
    pub is_of_one_peer: bool,
}

/// A Gateway, or the listeners of an IngressClass.
#[derive(Debug, PartialEq, Serialize)]
pub struct Gateway {
    /// `Gateway`, `IngressClass`
    pub kind: String,
    /// Empty for an IngressClass.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The addresses that the configuration gives it, if peers know them.
    pub addresses: Vec<String>,
    /// Distinct route objects over all listeners.
    pub routes: u32,
    /// Its listeners.
    pub listeners: Vec<Listener>,
}

/// A listener and its sockets.
#[derive(Debug, PartialEq, Serialize)]
pub struct Listener {
    /// Its name.
    pub name: String,
    /// `HTTP`, `HTTPS`, ...
    pub protocol: String,
    /// The port, as configured.
    pub port: u32,
    /// `null` for any.
    pub hostname: Option<String>,
    /// Attached route objects.
    pub routes: u32,
    /// The sockets of the responding nodes that should listen.
    pub sockets: Vec<Socket>,
}

/// A listener's socket on one node.
#[derive(Debug, PartialEq, Serialize)]
pub struct Socket {
    /// The node. Empty if a finding keeps all nodes from serving the listener; `error` then starts with its code.
    pub node: String,
    /// `ip:port`
    pub address: Option<String>,
    /// Why it is not bound.
    pub error: Option<String>,
}

impl From<proto::ListGatewaysResponse> for Gateways {
    fn from(response: proto::ListGatewaysResponse) -> Self {
        let socket = |it: proto::NodeSocket| Socket { node: it.node, address: some(it.address), error: some(it.error) };
        let listener = |it: proto::ListenerInfo| Listener {
            name: it.name,
            protocol: it.protocol,
            port: it.port,
            hostname: some(it.hostname),
            routes: it.routes,
            sockets: it.sockets.into_iter().map(socket).collect(),
        };
        let gateway = |it: proto::GatewayInfo| Gateway {
            kind: it.kind,
            namespace: it.namespace,
            name: it.name,
            addresses: it.addresses,
            routes: it.routes,
            listeners: it.listeners.into_iter().map(listener).collect(),
        };
        Self {
            head: response.head.map(Head::from),
            gateways: response.gateways.into_iter().map(gateway).collect(),
            is_of_one_peer: false,
            missing: Missing::all(response.missing),
        }
    }
}

/// Output of `endpoints`.
#[derive(Debug, PartialEq, Serialize)]
pub struct Endpoints {
    /// The snapshot that they come from.
    pub head: Option<Head>,
    /// One entry for each backend and address.
    pub endpoints: Vec<Endpoint>,
    /// Backends that routes use and that have no endpoint, as `namespace/name:port`.
    pub empty_backends: Vec<String>,
    /// The peers whose load is not listed.
    pub missing: Vec<Missing>,
    /// The last errors of the rules that lead to a `failing` endpoint. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<RouteFailure>,
}

/// An endpoint of a backend.
#[derive(Debug, PartialEq, Serialize)]
pub struct Endpoint {
    /// The Service and its port, as `namespace/name:port`.
    pub backend: String,
    /// `ip:port`
    pub address: String,
    /// Its pod.
    pub pod: Option<String>,
    /// Its node.
    pub node: Option<String>,
    /// Its zone.
    pub zone: Option<String>,
    /// `ready`, `terminating`, `unhealthy` (it fails an active health check), `failing` (requests to it keep failing)
    pub state: String,
    /// One entry for each peer that has sent requests to it.
    pub loads: Vec<Load>,
}

/// One peer's view of an endpoint.
#[derive(Debug, PartialEq, Serialize)]
pub struct Load {
    /// The sending peer.
    pub node: String,
    /// Its open requests.
    pub in_flight: u32,
    /// The load balancer's average time to the response headers; `null` before the first response.
    pub latency_ms: Option<f64>,
    /// Whether that peer avoids the endpoint because it failed.
    pub ejected: bool,
    /// Failures since the last success.
    pub failures: u32,
}

impl From<proto::ListEndpointsResponse> for Endpoints {
    fn from(response: proto::ListEndpointsResponse) -> Self {
        let load = |it: proto::EndpointLoad| Load {
            node: it.node,
            in_flight: it.in_flight,
            latency_ms: (it.latency_ms > 0.0).then_some(it.latency_ms),
            ejected: it.ejected,
            failures: it.failures,
        };
        let endpoint = |it: proto::EndpointInfo| Endpoint {
            backend: it.backend,
            address: it.address,
            pod: some(it.pod),
            node: some(it.node),
            zone: some(it.zone),
            state: it.state,
            loads: it.loads.into_iter().map(load).collect(),
        };
        Self {
            head: response.head.map(Head::from),
            endpoints: response.endpoints.into_iter().map(endpoint).collect(),
            empty_backends: response.empty_backends,
            failures: Vec::new(),
            missing: Missing::all(response.missing),
        }
    }
}

/// Output of `certs`.
#[derive(Debug, PartialEq, Serialize)]
pub struct Certificates {
    /// The one that expires first comes first.
    pub certificates: Vec<Certificate>,
    /// The peers whose certificates are not listed.
    pub missing: Vec<Missing>,
}

/// A certificate that a peer serves, presents or trusts.
#[derive(Debug, PartialEq, Serialize)]
pub struct Certificate {
    /// Its use: the label `kind` of `meshgate_certificate_expiry_timestamp_seconds`.
    pub kind: String,
    /// The label `name` of that metric.
    pub name: String,
    /// Its subject.
    pub subject: Option<String>,
    /// Its first subject alternative names.
    pub names: Vec<String>,
    /// Its issuer.
    pub issuer: Option<String>,
    /// Its serial number, in hex.
    pub serial: Option<String>,
    /// The start of its validity.
    pub not_before: Option<Timestamp>,
    /// Its expiry.
    pub not_after: Option<Timestamp>,
    /// The responding nodes that hold it.
    pub nodes: Vec<String>,
}

impl From<proto::ListCertificatesResponse> for Certificates {
    fn from(response: proto::ListCertificatesResponse) -> Self {
        // X.509 marks a certificate that never expires with a date just after the last `Timestamp`.
        let time = |seconds: i64| (seconds != 0).then(|| Timestamp::from_second(seconds).ok()).flatten();
        let certificate = |it: proto::CertificateInfo| Certificate {
            kind: it.kind,
            name: it.name,
            subject: some(it.subject),
            names: it.names,
            issuer: some(it.issuer),
            serial: some(it.serial),
            not_before: time(it.not_before),
            not_after: time(it.not_after),
            nodes: it.nodes,
        };
        Self {
            certificates: response.certificates.into_iter().map(certificate).collect(),
            missing: Missing::all(response.missing),
        }
    }
}
