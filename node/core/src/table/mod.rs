//! The routing table. It is immutable, built from resources and swapped atomically, so a request sees one table from
//! start to end.

mod action;
mod address_claims;
pub(crate) mod address_plan;
mod admitted;
mod ambient;
mod applied;
mod attachments;
mod capture_plan;
mod client;
mod cluster_policies;
mod egress;
mod exposed;
mod gateway;
mod head_sizes;
mod host;
mod inference_pools;
mod ingress_hosts;
mod ingress_rule;
mod inspection;
mod key_scope;
mod layer4;
mod listener_policies;
mod listening;
mod matched;
mod mesh;
mod mismatch;
mod moved_hosts;
mod nginx;
mod node_sets;
mod path;
mod permission;
mod plain_rule;
mod pod_set;
mod pods;
mod policy;
mod policy_filters;
mod policy_set;
mod query;
mod report;
mod restricted_pods;
mod route;
mod route_policies;
mod rpc;
mod selected_pods;
mod service;
mod service_gateways;
mod set_headers;
mod setting_text;
mod settings;
mod shared;
mod spare;
mod steer;
mod sticky_sessions;
mod tls;
mod topology;
mod trailers;
mod underscores;
mod update;
mod verdict;
mod waiting;
mod zones;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use http::{HeaderMap, Method, StatusCode, request};
use smol_str::SmolStr;

use crate::balance::{EndpointState, RetryBudget};
use crate::compat::copies::TableCopies;
use crate::resource::GatewayOptions;
use crate::route_regex::RegexCache;
use crate::sanitize::Canonical;
use crate::sanitize::path::readings;
use crate::snapshot::{
    AppProtocol, BackendTls, GatewayAddress, HostPattern, Key, Kind, Listener, Parameters, Protocol, RetryConstraint,
    SessionAffinity, SnapshotId, Tracing, Transport, feature,
};

pub use crate::compat::table::*;
pub use crate::snapshot::NamespaceMesh;
pub use action::{Action, RuleExtension};
pub use admitted::AdmittedTraffic;
pub use ambient::{CaptureScope, captured_range};
pub(crate) use applied::PolicyDetails;
pub use applied::{AppliedPolicies, AppliedPolicy};
pub use capture_plan::CapturePlan;
pub use client::{forwarded_tls, public_port, trusted_ranges};
pub use egress::{ClusterServers, EgressMode, EgressRuling, EgressVerdict, OutsideDestination, PodEgress};
use gateway::{GatewayEntry, ListenerEntry};
pub use layer4::Layer4Match;
use listening::Certificates;
pub use listening::ListenerRequirements;
pub use matched::{Matched, OwnedMatch};
pub use mesh::CapturedAddresses;
use mesh::Mesh;
pub use mismatch::Mismatch;
#[doc(hidden)]
pub use moved_hosts::Successor;
pub use permission::{Permission, Ruling};
pub use pod_set::{PodBaseline, PodRecord, PodSet};
pub use policy::{Flow, Origin};
pub(crate) use report::BypassKind;
pub use report::{
    BackendPath, CertificateUse, Forecast, MatchOutcome, PolicyLine, PolicyReport, PossibleReply, Reply,
    RouteExplanation, Sender, ServingEndpoint,
};
pub use report::{
    Branch, DetailedExplanation, EgressReport, EgressRuleLine, Guards, RewrittenRequest, ServedMatch, Trace,
};
pub use restricted_pods::ProducerRule;
use route::CompiledRoute;
pub use route_policies::PortCheck;
use service::Services;
pub use service_gateways::GatewaysByService;
pub(crate) use setting_text::duration as duration_text;
pub use settings::{MergedSettings, SettingLine};
use shared::SharedMap;
pub use spare::DEFAULT_BACKEND_HOST;
pub use topology::Locality;
pub use trailers::TrailerRules;
pub use verdict::{Denial, PolicyVerdict};
pub use waiting::ServiceUse;

pub use tls::{covers_name, server_name};

/// The features that this version supports (`Route::needs`).
pub const FEATURES: &[u32] = feature::SUPPORTED;

/// The whole routing state of a peer.
///
/// Cheap to clone: everything is shared.
#[derive(Clone, Debug)]
pub struct Table {
    head: SnapshotId,
    held: Arc<BTreeMap<Key, HeldResource>>,
    gateways: SharedMap<Key, Arc<GatewayEntry>>,
    routes: SharedMap<Key, Arc<CompiledRoute>>,
    attachments: attachments::AttachmentCounts,
    gateways_by_service: GatewaysByService,
    head_sizes: head_sizes::HeadSizes,
    route_policies: route_policies::RoutePolicies,
    restricted_pods: restricted_pods::RestrictedPods,
    sticky_sessions: sticky_sessions::StickySessions,
    /// The options of the Gateways that have any.
    gateway_options: SharedMap<Key, Arc<GatewayOptions>>,
    /// The tracing settings of the Gateways that have any. A lookup in an empty map costs no hashing.
    gateway_tracing: SharedMap<Key, Arc<Tracing>>,
    services: Services,
    /// The same index for UDP ports.
    datagrams: Services,
    exposed: exposed::Exposed,
    address_plan: address_plan::AddressPlans,
    certificates: Certificates,
    listening: Arc<ListenerRequirements>,
    mesh: Mesh,
    expressions: RegexCache,
    touched: usize,
    pub(crate) released: TableCopies,
}

/// A resource that cannot be applied. Its previous version keeps serving.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldResource {
    /// The resource's key.
    pub key: Key,
    /// The cause, such as a regex that does not compile on this peer.
    pub reason: String,
}

/// A socket that the table needs: one port of a Gateway.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Bind {
    /// The Gateway, or the [`Kind::Frontend`] for a captured connection.
    pub gateway: Key,
    /// The listeners' logical port. The edge may map it to another port.
    pub port: u16,
    /// The protocol of the socket.
    pub protocol: Protocol,
}

/// A request as the table sees it: already canonical ([`crate::sanitize`]).
#[derive(Clone, Copy, Debug)]
pub struct RequestHead<'a> {
    /// Host of the canonical authority: lower case, no port, no trailing dot.
    pub host: &'a str,
    /// Normalised path, without query.
    pub path: &'a str,
    /// Query string without `?`, if any.
    pub query: Option<&'a str>,
    /// Method.
    pub method: &'a Method,
    /// Headers.
    pub headers: &'a HeaderMap,
    /// The connection's SNI. It is empty for a TLS client that sent none, which selects the listener without a
    /// hostname, and `None` without TLS.
    pub sni: Option<&'a str>,
    /// The trust bundles against which the client's certificate was verified in the handshake; `None` if the client
    /// presented no valid certificate or none was requested.
    pub verified: Option<&'a [Key]>,
}

impl<'a> RequestHead<'a> {
    /// The head of a sanitized request, on a connection with this SNI and these verified trust bundles.
    pub fn new(
        canonical: &'a Canonical,
        parts: &'a request::Parts,
        sni: Option<&'a str>,
        verified: Option<&'a [Key]>,
    ) -> Self {
        let (host, path, query) = (&canonical.host, &canonical.path, canonical.query.as_deref());
        RequestHead { host, path, query, method: &parts.method, headers: &parts.headers, sni, verified }
    }
}

/// The routing decision for a request.
#[derive(Debug)]
pub enum Decision<'t> {
    /// A rule matched.
    Rule(Matched<'t>),
    /// No rule matched, or the request is not allowed: respond with this status and reason.
    Reject(StatusCode, &'static str),
}

/// A host or path as a lookup key. Short values are stored inline.
type Text = SmolStr;

/// A port of a Service with its endpoints.
#[derive(Clone, Debug)]
pub struct ServicePort {
    /// The application protocol of the pods.
    pub app: AppProtocol,
    /// Upstream TLS settings, if any.
    pub tls: Option<Arc<BackendTls>>,
    /// The pods expect a PROXY protocol header first.
    pub proxy_protocol: bool,
    /// Session affinity.
    pub affinity: SessionAffinity,
    /// Endpoints that may be picked: the ready ones; if none is, those that are serving though
    /// terminating (kube-proxy's rule).
    pub endpoints: Vec<Endpoint>,
    /// The number of leading `endpoints` that topology prefers; all of them if there is no preference. The others are
    /// fallbacks for when no preferred endpoint is available.
    pub preferred: usize,
    /// The retry budget. It is carried over between tables for as long as the port exists.
    pub retries: Arc<RetryBudget>,
    /// The size of that budget, if an XBackendTrafficPolicy sets it.
    pub retry: Option<RetryConstraint>,
}

impl ServicePort {
    /// The upstream protocol. For a GRPCRoute it is always HTTP/2, whatever the port declares.
    pub fn spoken(&self, rpc: bool) -> AppProtocol {
        if rpc { AppProtocol::H2c } else { self.app }
    }
}

/// An endpoint with its live state, which outlives the table.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// Address and port.
    pub address: SocketAddr,
    /// The node it runs on, if known.
    pub node: Option<Arc<str>>,
    /// The pod, for display.
    pub pod: Option<Arc<str>>,
    /// Identifies the endpoint within its Service, for persistent sessions. It follows the pod's name, not its address.
    pub id: u64,
    /// Requests in flight and latency as seen from this peer.
    pub state: Arc<EndpointState>,
    /// When it became ready, in Unix seconds, if the leader saw that.
    pub ready_since: Option<u64>,
}

/// The state of a local endpoint that another peer wants to reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalEndpointState {
    /// The endpoint is on this node and usable, with this application protocol.
    Here(AppProtocol),
    /// The endpoint is terminating, and its Service has other ready endpoints.
    Terminating,
    /// No such endpoint on this node.
    NotHere,
}

/// One line of `meshctl routes`.
#[derive(Clone, Debug, PartialEq)]
pub struct RouteLine {
    /// The Gateway.
    pub gateway: Key,
    /// Listener name.
    pub listener: String,
    /// Port of the listener.
    pub port: u16,
    /// Protocol of the listener.
    pub protocol: Protocol,
    /// Host.
    pub host: HostPattern,
    /// Path as shown: `/cart`, `/cart/*`, `~ regex`.
    pub path: String,
    /// A summary of the method, header and query conditions; empty if there are none.
    pub matches: String,
    /// The route.
    pub route: Key,
    /// Rule index.
    pub rule: usize,
    /// Rule name.
    pub rule_name: Option<String>,
    /// `name:port` with weights in percent when there are several.
    pub backends: String,
    /// A summary of filters and timeouts.
    pub policies: String,
    /// `backends`, with each Service spelled `service/namespace/name:port`.
    pub qualified_backends: String,
    /// `policies`, with each Service spelled in the same way.
    pub qualified_policies: String,
    /// Generation of the route.
    pub generation: u64,
}

impl Default for Table {
    fn default() -> Self {
        Table::at(Locality::default())
    }
}

impl Table {
    /// An empty table for the peer at `place`. Tables derived from it inherit that location.
    pub fn at(place: Locality) -> Self {
        let (head, held, gateways, routes, leads, certificates, mesh, expressions, touched) = Default::default();
        let listening = Arc::new(ListenerRequirements::on(place.node.clone()));
        let (services, datagrams) = (Services::at(place.clone()), Services::of_udp(place));
        Table {
            head,
            held,
            gateways,
            routes,
            attachments: attachments::AttachmentCounts::default(),
            gateways_by_service: leads,
            head_sizes: head_sizes::HeadSizes::default(),
            route_policies: route_policies::RoutePolicies::default(),
            restricted_pods: restricted_pods::RestrictedPods::default(),
            sticky_sessions: sticky_sessions::StickySessions::default(),
            gateway_options: SharedMap::default(),
            gateway_tracing: SharedMap::default(),
            services,
            datagrams,
            exposed: exposed::Exposed::default(),
            address_plan: address_plan::AddressPlans::default(),
            certificates,
            listening,
            mesh,
            expressions,
            touched,
            released: TableCopies::default(),
        }
    }

    /// The ID of the snapshot that this table was built from.
    pub fn head(&self) -> SnapshotId {
        self.head
    }

    /// The sockets of all Gateways, sorted, without duplicates. A peer binds those that it [serves](Self::serves).
    pub fn binds(&self) -> Vec<Bind> {
        self.listening.binds.to_vec()
    }

    /// The sockets to bind for one Gateway.
    pub fn binds_of(&self, gateway: &Key) -> impl Iterator<Item = &Bind> {
        let all = &self.listening.binds;
        all[all.partition_point(|bind| bind.gateway < *gateway)..].iter().take_while(|bind| bind.gateway == *gateway)
    }

    /// The needs of all listeners. The allocation is reused until a Gateway, TLS host or certificate changes.
    pub fn listening(&self) -> &Arc<ListenerRequirements> {
        &self.listening
    }

    /// The number of resources, candidates and endpoints that the last update visited. Tests use it to check that an
    /// update's cost does not depend on the table's size.
    pub fn touched(&self) -> usize {
        self.touched
    }

    /// The Gateways, in no order.
    pub fn gateways(&self) -> impl Iterator<Item = &Key> {
        self.gateways.iter().map(|(key, _)| key).filter(|key| key.kind == Kind::Gateway)
    }

    /// Whether there is a Gateway, a route or a Service of this name.
    pub fn knows(&self, key: &Key) -> bool {
        match key.kind {
            Kind::Gateway => self.gateways.get(key).is_some(),
            Kind::Service => self.services.key(key).is_some(),
            _ => self.routes.get(key).is_some(),
        }
    }

    /// The address on which a Gateway listens.
    pub fn gateway_address(&self, gateway: &Key) -> Option<&GatewayAddress> {
        self.gateways.get(gateway).map(|entry| &entry.address)
    }

    /// A Gateway's overrides of the peer's client-facing configuration.
    pub fn parameters(&self, gateway: &Key) -> Option<&Parameters> {
        self.gateways.get(gateway).map(|entry| &*entry.parameters)
    }

    /// Routes a request received on a Gateway's port.
    ///
    /// Only the listener whose hostname matches the host most specifically is considered. The response is 421 if the
    /// connection's SNI selected another listener (GEP-3567), or if the connection predates the listener's requirement
    /// for TLS or for a client certificate. Within the listener, hosts are tried from the most specific, and the
    /// matches of a host in order of precedence. On an IngressClass, wider hosts contribute only default backends.
    pub fn decide(&self, gateway: &Key, port: u16, head: &RequestHead<'_>) -> Decision<'_> {
        const NO_ROUTE: Decision<'_> = Decision::Reject(StatusCode::NOT_FOUND, "no_route");
        let Some((listener, met)) = self.select_listener(gateway, port, head.host) else { return NO_ROUTE };
        // The port's protocol may have changed since the connection was accepted. A plaintext connection must not
        // bypass the requirements of a TLS listener.
        let spoken = match listener.listener.protocol {
            Protocol::Http => head.sni.is_none(),
            Protocol::Https => head.sni.is_some(),
            _ => false,
        };
        if !spoken {
            return Decision::Reject(StatusCode::MISDIRECTED_REQUEST, "misdirected");
        }
        if let Some(sni) = head.sni {
            // A class's default certificate serves clients that send no SNI or an unknown one, whatever host they want.
            let fits = |connected: &Listener| {
                std::ptr::eq(connected, met)
                    || connected.hostname == HostPattern::Any
                        && self.gateways.get(gateway).is_some_and(|of| of.tls_hosts)
            };
            let here = sni == head.host
                || (self.listener(gateway, port, Some(sni)).is_some_and(fits)
                    || self.serves_under_any_name(gateway, port, head.host))
                    && self.passthrough(gateway, port, head.host).is_none();
            if !here || !tls::is_client_accepted(&listener.listener, head.verified) {
                return Decision::Reject(StatusCode::MISDIRECTED_REQUEST, "misdirected");
            }
        }
        if self.is_health_check(gateway, listener, head) {
            return Decision::Reject(StatusCode::OK, "healthz");
        }
        let mut readings = readings(head.path);
        let decoded = if readings.is_empty() { None } else { self.find_decoded(gateway, listener, head) };
        readings.extend(decoded.map(|_| head.path.to_owned()));
        let Some(found) = decoded.or_else(|| listener.find(head)) else {
            let found = self.default_backend(gateway, listener, head);
            return found.map_or(NO_ROUTE, |found| Decision::Rule(Matched::new(&listener.listener.name, found)));
        };
        // The backend may decode the path into one that another rule protects with access filters.
        if readings.iter().any(|path| listener.guards(&RequestHead { path, ..*head }, found)) {
            return Decision::Reject(StatusCode::BAD_REQUEST, "path_of_guarded");
        }
        Decision::Rule(Matched::new(&listener.listener.name, found))
    }

    /// Returns the listener that holds a host's routes on a Gateway's port, and the listener that SNI selects for the
    /// same name. They differ only for TLS hosts.
    fn select_listener(&self, gateway: &Key, port: u16, host: &str) -> Option<(&ListenerEntry, &Listener)> {
        let of = self.gateways.get(gateway)?;
        let entry = of.listener(port, host)?;
        match of.tls_hosts && entry.listener.protocol == Protocol::Https {
            true => Some((entry, self.listening.tls_host(gateway, host)?)),
            false => Some((entry, &entry.listener)),
        }
    }

    /// A Service's TCP port. `None`: the Service or the port does not exist.
    pub fn service(&self, service: &Key, port: u16) -> Option<&ServicePort> {
        self.services.port(service, port)
    }

    /// The state of an endpoint on `node` that another peer wants to reach.
    pub fn hosted(&self, node: &str, address: SocketAddr) -> LocalEndpointState {
        self.services.hosted(node, address)
    }

    fn services_by(&self, transport: Transport) -> &Services {
        match transport {
            Transport::Tcp => &self.services,
            Transport::Udp => &self.datagrams,
        }
    }

    /// Like [`Table::hosted`], for a UDP endpoint.
    pub fn hosted_udp(&self, node: &str, address: SocketAddr) -> LocalEndpointState {
        self.datagrams.hosted(node, address)
    }
}
