//! Answers requests. Built from resources, swapped whole; a request sees one table from start to
//! end.

mod action;
mod explain;
mod gateway;
mod host;
mod layer4;
mod leads;
mod lines;
mod listening;
mod matched;
mod mesh;
mod mismatch;
mod path;
mod pods;
mod policy;
mod query;
mod route;
mod rpc;
mod service;
mod shared;
mod tls;
mod topology;
mod update;
mod verdict;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use http::{HeaderMap, Method, StatusCode};
use smol_str::SmolStr;

use crate::balance::{EndpointState, RetryBudget};
use crate::expression::Expressions;
use crate::sanitize::path::decoded;
use crate::snapshot::{
    AppProtocol, BackendTls, GatewayAddress, HeadId, HostPattern, Key, Kind, Listener, Parameters, Protocol, Resource,
    SessionAffinity, Transport, feature,
};

pub use action::{Action, Beside};
pub use explain::{Explained, Verdict as Tried};
use gateway::{GatewayEntry, ListenerEntry};
pub use layer4::Met;
use leads::Leads;
use listening::Certificates;
pub use listening::Listening;
pub use matched::{Matched, OwnedMatch};
use mesh::Mesh;
pub use mesh::{Captured, Population};
pub use mismatch::Lack;
pub use policy::{Flow, Origin};
use route::CompiledRoute;
use service::Services;
use shared::SharedMap;
pub use topology::Place;
pub use verdict::{Denial, Verdict};

pub use tls::{covers_name, server_name};

/// Features that this version has (`Route::needs`).
pub const FEATURES: &[u32] = &[feature::SESSION_PERSISTENCE];

/// A change of one resource.
pub type Change = (Key, Option<Arc<Resource>>);

/// The whole routing state of a peer.
///
/// Cheap to clone: everything is shared.
#[derive(Clone, Debug)]
pub struct Table {
    head: HeadId,
    held: Arc<BTreeMap<Key, Held>>,
    gateways: SharedMap<Key, Arc<GatewayEntry>>,
    routes: SharedMap<Key, Arc<CompiledRoute>>,
    leads: Leads,
    services: Services,
    /// The same of UDP.
    datagrams: Services,
    certificates: Certificates,
    listening: Arc<Listening>,
    mesh: Mesh,
    expressions: Expressions,
    touched: usize,
}

/// A resource that can't be applied; its previous version goes on serving.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    /// Which.
    pub key: Key,
    /// Why (a regular expression that does not compile here).
    pub reason: String,
}

/// One socket that the table wants: a Gateway's port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Bind {
    /// The Gateway; or, of a captured connection, the [`Kind::Frontend`].
    pub gateway: Key,
    /// The listeners' port (logical; the shell may map it).
    pub port: u16,
    /// What is spoken on it.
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
    /// SNI of the connection, for HTTPS listeners; the empty string for a TLS client that named
    /// nobody (it is on the listener for every host), `None` where there is no TLS.
    pub sni: Option<&'a str>,
    /// The trust bundles against which the client's certificate was verified in the handshake;
    /// `None` where it showed none that is valid, or was not asked.
    pub verified: Option<&'a [Key]>,
}

/// What to do with a request.
#[derive(Debug)]
pub enum Decision<'t> {
    /// A rule matched.
    Rule(Matched<'t>),
    /// Nothing matched, or nothing may: answer with this status and reason.
    Reject(StatusCode, &'static str),
}

/// A host or a path as look-ups compare it: without a pointer to follow where it is short.
type Text = SmolStr;

/// A port of a Service with its endpoints.
#[derive(Clone, Debug)]
pub struct ServicePort {
    /// What its pods speak.
    pub app: AppProtocol,
    /// How its pods are spoken to, if over TLS.
    pub tls: Option<Arc<BackendTls>>,
    /// Its pods want a header of the PROXY protocol before anything else.
    pub proxy_protocol: bool,
    /// Session affinity.
    pub affinity: SessionAffinity,
    /// Endpoints that may be picked: the ready ones; if none is, those that are serving though
    /// terminating (kube-proxy's rule).
    pub endpoints: Vec<Endpoint>,
    /// So many at the start of `endpoints` are the ones that topology prefers; all of them where
    /// it prefers none. The others are for when none of these can be had.
    pub preferred: usize,
    /// How much may be repeated. Outlives the table, as long as the port exists.
    pub retries: Arc<RetryBudget>,
}

impl ServicePort {
    /// What its pods are spoken to in. Behind a GRPCRoute that is HTTP/2, whatever the port says.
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
    /// Tells it from the others of its Service, for persistent sessions: as long as the pod has its name,
    /// at whatever address.
    pub id: u64,
    /// Requests in flight and latency as seen from this peer.
    pub state: Arc<EndpointState>,
}

/// What the hosting peer knows of an address that another peer wants to reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hosted {
    /// It is here and may be used. Which protocol its pods speak.
    Here(AppProtocol),
    /// It is here but going away, and others of its Service are ready.
    Terminating,
    /// No such endpoint on this node.
    NotHere,
}

/// One line of `meshctl routes`.
#[derive(Clone, Debug, PartialEq)]
pub struct RouteLine {
    /// Gateway and listener.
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
    /// Method, headers and query in short; empty for none.
    pub matches: String,
    /// The route.
    pub route: Key,
    /// Rule index.
    pub rule: usize,
    /// Rule name.
    pub rule_name: Option<String>,
    /// `name:port` with weights in percent when there are several.
    pub backends: String,
    /// Filters and timeouts in short.
    pub policies: String,
    /// Generation of the route.
    pub generation: u64,
}

impl Default for Table {
    fn default() -> Self {
        Table::at(Place::default())
    }
}

impl Table {
    /// An empty table of the peer at `place`; all that are made from it are that peer's.
    pub fn at(place: Place) -> Self {
        let (head, held, gateways, routes, leads, certificates, listening, mesh, expressions, touched) =
            Default::default();
        let (services, datagrams) = (Services::at(place.clone()), Services::of_udp(place));
        Table {
            head,
            held,
            gateways,
            routes,
            leads,
            services,
            datagrams,
            certificates,
            listening,
            mesh,
            expressions,
            touched,
        }
    }

    /// A table from nothing, of a peer that is nowhere.
    pub fn build<'a>(
        head: HeadId,
        resources: impl IntoIterator<Item = (&'a Key, &'a Arc<Resource>)>,
    ) -> (Self, Vec<Held>) {
        let changes: Vec<Change> =
            resources.into_iter().map(|(key, resource)| (key.clone(), Some(Arc::clone(resource)))).collect();
        Table::default().update(head, &changes)
    }

    /// The next table: what did not change is reused, endpoint state is carried over. Resources
    /// that can't be applied keep their previous version; all that are held back now are named,
    /// also those of earlier updates. [`Table::build`] is its oracle.
    pub fn update(&self, head: HeadId, changes: &[Change]) -> (Self, Vec<Held>) {
        let next = update::update(self, head, changes);
        let held = next.held.values().cloned().collect();
        (next, held)
    }

    /// The head that this table shows.
    pub fn head(&self) -> HeadId {
        self.head
    }

    /// The sockets wanted, sorted, without duplicates.
    pub fn binds(&self) -> Vec<Bind> {
        self.listening.binds.to_vec()
    }

    /// Those of one Gateway.
    pub fn binds_of(&self, gateway: &Key) -> impl Iterator<Item = &Bind> {
        let all = &self.listening.binds;
        all[all.partition_point(|bind| bind.gateway < *gateway)..].iter().take_while(|bind| bind.gateway == *gateway)
    }

    /// What all listeners want; the same value as long as no Gateway, no TLS host and no certificate changes.
    pub fn listening(&self) -> &Arc<Listening> {
        &self.listening
    }

    /// How many resources, candidates and endpoints the update that made this table looked at: what
    /// it cost, whatever else the table holds. For tests.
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

    /// Where a Gateway listens.
    pub fn gateway_address(&self, gateway: &Key) -> Option<&GatewayAddress> {
        self.gateways.get(gateway).map(|entry| &entry.address)
    }

    /// How a Gateway's clients are served, where that is otherwise than the peer is configured.
    pub fn parameters(&self, gateway: &Key) -> Option<&Parameters> {
        self.gateways.get(gateway).map(|entry| &*entry.parameters)
    }

    /// Decides a request that came in on a Gateway's port.
    ///
    /// The listener is the one whose hostname matches the host most specifically, and no other
    /// (GEP-3567 adds: 421 when the connection's SNI chose another one). 421 also answers a client
    /// that was not asked for the certificate which the listener demands: its connection is older
    /// than the demand, or than TLS on the port. Within the listener, hosts are tried from the most specific, and matches
    /// of a host in order of precedence.
    pub fn decide(&self, gateway: &Key, port: u16, head: &RequestHead<'_>) -> Decision<'_> {
        const NO_ROUTE: Decision<'_> = Decision::Reject(StatusCode::NOT_FOUND, "no_route");
        let Some((listener, met)) = self.meet(gateway, port, head.host) else { return NO_ROUTE };
        // The port changed its protocol under the connection: what a listener asks of TLS clients
        // holds for nobody who came without.
        let spoken = match listener.listener.protocol {
            Protocol::Http => head.sni.is_none(),
            Protocol::Https => head.sni.is_some(),
            _ => false,
        };
        if !spoken {
            return Decision::Reject(StatusCode::MISDIRECTED_REQUEST, "misdirected");
        }
        if let Some(sni) = head.sni {
            let connected = || self.listener(gateway, port, Some(sni));
            let here = sni == head.host || connected().is_some_and(|connected| std::ptr::eq(connected, met));
            if !here || !tls::vouched(&listener.listener, head.verified) {
                return Decision::Reject(StatusCode::MISDIRECTED_REQUEST, "misdirected");
            }
        }
        let Some(found) = listener.hosts.find(head.host, |paths| paths.find(head)) else { return NO_ROUTE };
        // Its pods may take the path for one that another rule guards.
        if let Some(path) = decoded(head.path)
            && let Some(other) =
                listener.hosts.find(head.host, |paths| paths.find(&RequestHead { path: &path, ..*head }))
            && other.rule.action.guards_more_than(&found.rule.action)
        {
            return Decision::Reject(StatusCode::BAD_REQUEST, "path_of_guarded");
        }
        Decision::Rule(Matched::new(&listener.listener.name, found))
    }

    /// The listener that has the routes of a host on a Gateway's port, and the one that a TLS client meets by that name.
    /// They are the same, but for TLS hosts.
    fn meet(&self, gateway: &Key, port: u16, host: &str) -> Option<(&ListenerEntry, &Listener)> {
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

    /// What is known here of an endpoint that another peer wants to reach on `node`.
    pub fn hosted(&self, node: &str, address: SocketAddr) -> Hosted {
        self.services.hosted(node, address)
    }

    /// The Gateways whose routes lead to an endpoint on a node, or to another of its Service; sorted.
    pub fn gateways_to(&self, node: &str, endpoint: SocketAddr, transport: Transport) -> Vec<Key> {
        let leading = self.services_by(transport).listed_by(node, endpoint).flat_map(|service| self.leads.to(service));
        leading.collect::<BTreeSet<_>>().into_iter().cloned().collect()
    }

    fn services_by(&self, transport: Transport) -> &Services {
        match transport {
            Transport::Tcp => &self.services,
            Transport::Udp => &self.datagrams,
        }
    }

    /// The same of an endpoint that takes datagrams.
    pub fn hosted_udp(&self, node: &str, address: SocketAddr) -> Hosted {
        self.datagrams.hosted(node, address)
    }
}
