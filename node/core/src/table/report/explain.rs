//! Explains a request for `meshctl explain`: the result of [`Table::decide`], the host's matches in evaluation order,
//! each with the reason it failed, and the response that the client would get.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use http::header::HOST;
use http::uri::Scheme;
use http::{HeaderValue, StatusCode, Uri, Version, request};

use super::forecast::{Forecast, Reply, RoutedRequest, summary};
use super::lines::line;
use super::targets::DetailedExplanation;
use crate::evaluate::Plan;
use crate::header_value;
use crate::local_reply::{CLIENT_DENIED, LocalReply};
use crate::sanitize::{self, Canonical, Cidr, Connection, Refused};
use crate::snapshot::{HostPattern, Key, Kind, Protocol};
use crate::table::client::{forwarded_tls, trusted_ranges};
use crate::table::gateway::ListenerEntry;
use crate::table::ingress_hosts::is_default;
use crate::table::mismatch::Mismatch;
use crate::table::{Decision, Endpoint, Matched, PolicyReport, RequestHead, RouteLine, Table};
use crate::template::RequestVariables;

/// The client of an explained request, and the settings of the peer that it connects to.
#[derive(Clone, Debug, Default)]
pub struct Sender {
    /// The address that the connection comes from, if known.
    pub address: Option<IpAddr>,
    /// The peer's `trustedProxies`.
    pub trusted_proxies: Arc<[Cidr]>,
    /// The peer's `underscoresInHeaders`.
    pub keep_underscores: bool,
    /// The peer's `maxHeaderBytes`; `None` is the default.
    pub max_header_bytes: Option<usize>,
}

/// The outcome of evaluating one match against a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MatchOutcome<'t> {
    /// Its rule serves the request.
    Taken,
    /// The request matches, but a match of higher precedence was taken.
    Later,
    /// The request does not match.
    Lacks(Mismatch<'t>),
}

/// The routing decision of one Gateway port for a request.
#[derive(Debug)]
pub struct RouteExplanation<'t> {
    /// The Gateway, or the [`Kind::Frontend`] of a Service.
    pub gateway: &'t Key,
    /// The port on which the request would arrive.
    pub port: u16,
    /// The status and reason of the local reply, if no rule serves the request.
    pub rejected: Option<(u16, &'static str)>,
    /// Matches of the host, in the order in which they are tried.
    pub tried: Vec<(RouteLine, MatchOutcome<'t>)>,
    /// Endpoints of the rule's backends, each with the backend's `name:port`.
    pub endpoints: Vec<(String, &'t Endpoint)>,
    /// The Service of each entry of `endpoints`.
    pub services: Vec<&'t Key>,
    /// The response that the client would get.
    pub forecast: Forecast,
    /// The RoutePolicies and listener filters that cover the request.
    pub policies: PolicyReport,
}

/// A request as an HTTP/1.1 client sends it, and where the client connects to.
pub(super) struct Sent<'a> {
    parts: request::Parts,
    tls: bool,
    /// The URL's host in lower case. A `Host` header may name another.
    server: String,
    /// The URL's port.
    port: Option<u16>,
    sender: &'a Sender,
}

/// A request as one Gateway sees it.
pub(super) struct Received {
    parts: request::Parts,
    pub(super) canonical: Canonical,
    /// The ranges of trusted proxies, if the client is one.
    trusted: Option<Arc<[Cidr]>>,
}

/// The rule that serves a request.
pub(super) struct Selected<'t> {
    matched: Matched<'t>,
    /// The result of its request rules.
    plan: Option<Plan<'t>>,
    /// The reply of the table, if `matched` is the listener's rule for requests without a route.
    unrouted: Option<LocalReply>,
}

impl Received {
    /// Treats the request as one whose TLS a trusted proxy has terminated.
    pub(super) fn assume_terminated_tls(&mut self) {
        self.trusted = Some(Arc::default());
        self.parts.headers.insert("x-forwarded-proto", HeaderValue::from_static("https"));
    }

    /// The client is assumed to have a certificate that the listener accepts.
    pub(super) fn head<'a>(&'a self, sent: &'a Sent<'_>, entry: &'a ListenerEntry) -> RequestHead<'a> {
        let verified = entry.listener.clients.as_ref().map(|clients| clients.trust.as_slice());
        RequestHead::new(&self.canonical, &self.parts, sent.tls.then_some(&sent.server), verified)
    }

    fn client(&self, sent: &Sent<'_>, gateway: &Key) -> Option<IpAddr> {
        // Policies know a pod by the address of its connection, whatever its headers say.
        let proxies = self.trusted.as_deref().filter(|_| gateway.kind == Kind::Gateway).unwrap_or_default();
        sent.sender.address.map(|address| sanitize::client_address(address, &self.parts.headers, proxies))
    }

    fn is_secure(&self, sent: &Sent<'_>) -> bool {
        // The head is sanitized, so only a trusted proxy or offloaded TLS can have changed the header.
        forwarded_tls(&self.parts.headers).unwrap_or(sent.tls)
    }

    pub(super) fn variables<'a>(
        &'a self,
        sent: &Sent<'_>,
        gateway: &Key,
        port: u16,
        route: &'a Key,
    ) -> RequestVariables<'a> {
        RequestVariables {
            secure: self.is_secure(sent),
            port,
            client: self.client(sent, gateway).unwrap_or([0, 0, 0, 0].into()),
            method: &self.parts.method,
            canonical: &self.canonical,
            target: self.parts.uri.path_and_query().map_or("/", |target| target.as_str()).as_bytes(),
            headers: &self.parts.headers,
            route,
            response: None,
            set: &[],
        }
    }
}

impl<'a> Sent<'a> {
    pub(super) fn new(mut parts: request::Parts, sender: &'a Sender) -> Self {
        let url = parts.uri.clone();
        let tls = url.scheme() == Some(&Scheme::HTTPS);
        // Any other scheme stays in the target, so that sanitizing rejects it.
        parts.version = Version::HTTP_2;
        if let Some(authority) = url.authority().filter(|_| tls || url.scheme() == Some(&Scheme::HTTP))
            && let Some(host) = header_value::from_text(authority.as_str())
            && let Ok(target) =
                Uri::try_from(url.query().map_or(url.path().to_owned(), |it| format!("{}?{it}", url.path())))
        {
            parts.headers.entry(HOST).or_insert(host);
            (parts.uri, parts.version) = (target, Version::HTTP_11);
        }
        let server = url.host().unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();
        Sent { parts, tls, server, port: url.port_u16(), sender }
    }

    fn default_port(&self) -> u16 {
        self.port.unwrap_or(if self.tls { 443 } else { 80 })
    }
}

impl Table {
    /// Like [`Table::explain_from`], for an unknown client and a peer with default settings.
    ///
    /// # Errors
    /// The request is invalid, so every Gateway rejects it before routing ([`sanitize::request`]).
    pub fn explain(
        &self,
        parts: request::Parts,
        wanted: impl Fn(&Key) -> bool,
    ) -> Result<Vec<RouteExplanation<'_>>, Refused> {
        self.explain_from(&Sender::default(), parts, wanted)
    }

    /// Explains how each Gateway that could receive the request would handle it. A Gateway qualifies if it passes
    /// `wanted` and has a listener for the scheme of `parts.uri`, and for its port if one is given. If the sender has
    /// an address and the URL names a Service, the routes of that Service are used instead. The client is assumed to
    /// have a valid certificate where one is required.
    ///
    /// # Errors
    /// The request is invalid, so every Gateway rejects it before routing ([`sanitize::request`]).
    pub fn explain_from(
        &self,
        sender: &Sender,
        parts: request::Parts,
        wanted: impl Fn(&Key) -> bool,
    ) -> Result<Vec<RouteExplanation<'_>>, Refused> {
        let explained = self.explain_in_detail(sender, parts, wanted, |_, _| false, false)?;
        Ok(explained.into_iter().map(|detailed| detailed.route).collect())
    }

    /// Like [`Table::explain_from`], with the results of redirects and rewrites. `is_bound` tells whether a Gateway's
    /// declared port is bound on the port of the URL. Without `traces`, those results are left out.
    ///
    /// # Errors
    /// The request is invalid, so every Gateway rejects it before routing ([`sanitize::request`]).
    pub fn explain_in_detail(
        &self,
        sender: &Sender,
        parts: request::Parts,
        wanted: impl Fn(&Key) -> bool,
        is_bound: impl Fn(&Key, u16) -> bool,
        traces: bool,
    ) -> Result<Vec<DetailedExplanation<'_>>, Refused> {
        let sent = Sent::new(parts, sender);
        let entrances = self.entrances(&sent, is_bound).into_iter().filter(|(gateway, _)| wanted(gateway));
        let serving = BTreeSet::from_iter(entrances.filter_map(|(gateway, port)| self.serving(gateway, port, &sent)));
        let received: Vec<_> = serving
            .into_iter()
            .map(|(gateway, port)| (gateway, port, self.receive(&sent, Some(gateway), port)))
            .collect();
        if received.iter().all(|(.., received)| received.is_err()) {
            self.receive(&sent, received.first().map(|(gateway, ..)| *gateway), sent.default_port())?;
        }
        let explained = received.into_iter().filter_map(|(gateway, port, received)| match received {
            Ok(received) => self.explain_at((gateway, port), &sent, &received, traces),
            Err(refused) => {
                let reply = (refused.status.as_u16(), refused.reason);
                Some(DetailedExplanation::plain(rejection((gateway, port), reply, Vec::new())))
            }
        });
        Ok(explained.collect())
    }

    /// The Gateways or the Service frontend at which the request could arrive, each with a port; sorted.
    fn entrances(&self, sent: &Sent<'_>, is_bound: impl Fn(&Key, u16) -> bool) -> Vec<(&Key, u16)> {
        let mut asked = sent.port;
        let mut gateways: Vec<&Key> = self.gateways().collect();
        if let Some(client) = sent.sender.address {
            let (port, clients) = (sent.default_port(), self.workload(client).map(|(pod, _)| &*pod.namespace));
            if let Some(service) = self.service_named(&sent.server, port, clients) {
                let bind = self.frontend_for_client(&service, port, client);
                let frontend = bind.and_then(|bind| self.gateways.get_key_value(&bind.gateway));
                (gateways, asked) = (frontend.map(|(key, _)| key).into_iter().collect(), Some(port));
            }
        }
        gateways.sort_unstable();
        let ports = gateways.into_iter().flat_map(|key| self.ports(key, sent.tls).map(move |port| (key, port)));
        ports.filter(|(gateway, port)| asked.is_none_or(|asked| asked == *port || is_bound(gateway, *port))).collect()
    }

    /// The Gateway and port that serve a request which arrives at these. Returns `None` if a successor is missing.
    fn serving<'t>(&'t self, gateway: &'t Key, port: u16, sent: &Sent<'_>) -> Option<(&'t Key, u16)> {
        match self.successor_of(gateway, port, &sent.parts, sent.tls.then_some(&sent.server)) {
            Some(successor) => Some((self.gateways.get_key_value(&successor.gateway)?.0, successor.port)),
            None => Some((gateway, port)),
        }
    }

    /// The HTTPS ports of a Gateway if `tls` is set, otherwise its HTTP ports.
    fn ports(&self, gateway: &Key, tls: bool) -> impl Iterator<Item = u16> {
        let protocol = if tls { Protocol::Https } else { Protocol::Http };
        let listeners = self.gateways.get(gateway).into_iter().flat_map(|entry| entry.listeners());
        let mut ports: Vec<u16> =
            listeners.map(|entry| &entry.listener).filter(|it| it.protocol == protocol).map(|it| it.port).collect();
        ports.sort_unstable();
        ports.dedup();
        ports.into_iter()
    }

    /// Sanitizes the request with the parameters of a Gateway, or with the defaults.
    pub(super) fn receive(&self, sent: &Sent<'_>, gateway: Option<&Key>, port: u16) -> Result<Received, Refused> {
        let Sender { address, trusted_proxies, keep_underscores, max_header_bytes } = sent.sender;
        let parameters = gateway.and_then(|gateway| self.parameters(gateway));
        let own = parameters.and_then(|parameters| parameters.trusted_proxies.as_ref());
        let trusted = address.and_then(|address| trusted_ranges(own, trusted_proxies, address));
        let mut connection = Connection::new(address.unwrap_or([0, 0, 0, 0].into()), port);
        (connection.tls, connection.trusted, connection.underscores) = (sent.tls, trusted.is_some(), *keep_underscores);
        connection.hidden_dots = parameters.is_some_and(|it| it.allow_hidden_dot_segments == Some(true));
        if !sent.tls && gateway.is_some_and(|gateway| self.is_tls_offloaded(gateway, port, port)) {
            connection.set_tls_offloaded();
        }
        connection.max_head = max_header_bytes.unwrap_or(connection.max_head);
        let mut parts = sent.parts.clone();
        if let Some(traffic) = parameters.and_then(|parameters| parameters.traffic.as_deref()) {
            connection.underscores |= traffic.keep_underscores;
            connection.max_head = connection.max_head.max(traffic.head_size);
            if let Some(forwarding) = traffic.forwarding.as_ref().filter(|_| trusted.is_some()) {
                forwarding.normalize(&mut parts.headers);
            }
        }
        if let Some(gateway) = gateway.filter(|_| trusted.is_some()) {
            self.apply_trusted_hops(gateway, &mut parts.headers);
        }
        let canonical = match gateway {
            Some(gateway) if gateway.is_implicit_frontend() => {
                let inspection = address.map(|client| self.inspection(gateway, port, client));
                sanitize::implicit_request(
                    &mut parts,
                    &connection,
                    inspection.unwrap_or(sanitize::Inspection::Everything),
                )
            }
            Some(gateway) => {
                self.sanitize((gateway, port), &mut parts, (&connection, sent.tls.then_some(&sent.server)))
            }
            None => sanitize::request(&mut parts, &connection),
        }?;
        if gateway.is_some_and(|gateway| self.generates_request_id(gateway)) {
            sanitize::assign_request_id(&mut parts.headers, &connection, || HeaderValue::from_static("$request_id"));
        }
        Ok(Received { parts, canonical, trusted })
    }

    /// Returns `None` if no listener on the port matches the host, or no node has the Gateway.
    fn explain_at<'t>(
        &'t self,
        (gateway, port): (&'t Key, u16),
        sent: &Sent<'_>,
        received: &Received,
        traces: bool,
    ) -> Option<DetailedExplanation<'t>> {
        if self.node_set(gateway).is_some_and(|set| set.members.is_empty()) {
            return None;
        }
        if let Some(explanation) = self.explain_passthrough((gateway, port), sent) {
            return Some(DetailedExplanation::plain(explanation));
        }
        let (entry, _) = self.select_listener(gateway, port, &received.canonical.host)?;
        let head = received.head(sent, entry);
        let tried = tried(self, gateway, entry, &head);
        let selected = match self.select_rule(gateway, port, sent, received, &head) {
            Ok(selected) => selected,
            Err(reply) if reply.status == StatusCode::NOT_FOUND => {
                let forecast = Forecast::unrouted(self, gateway, received.client(sent, gateway), head.headers);
                let rejected = rejection((gateway, port), forecast.reply.unwrap_or(summary(reply)), tried);
                return Some(DetailedExplanation::plain(RouteExplanation { forecast, ..rejected }));
            }
            Err(reply) => return Some(DetailedExplanation::plain(rejection((gateway, port), summary(reply), tried))),
        };
        let matched = selected.matched;
        let routed = self.routed(gateway, port, sent, received, selected);
        let mut served = self.served((gateway, port), &matched, tried, routed.forecast());
        routed.note_lost_exemptions(&mut served.policies.policies);
        served.policies.policies.extend(routed.deciding.take());
        served.rejected = routed.unrouted.as_ref().and(served.forecast.reply);
        if !traces {
            return Some(DetailedExplanation::plain(served));
        }
        let trace = routed.trace(received.variables(sent, gateway, port, matched.route));
        Some(DetailedExplanation::traced(served, &received.canonical, &trace.branches))
    }

    /// Routes a request and runs its request rules. The error is the reply to a request that has no rule at all.
    pub(super) fn select_rule<'t>(
        &'t self,
        gateway: &'t Key,
        port: u16,
        sent: &Sent<'_>,
        received: &Received,
        head: &RequestHead<'_>,
    ) -> Result<Selected<'t>, LocalReply> {
        let decision = self.decide(gateway, port, head);
        let steered = self.request_rules_of((gateway, port), head, &decision).and_then(|holder| {
            self.steer((gateway, port), head, holder, received.variables(sent, gateway, port, holder.route))
        });
        let (decision, plan) = steered.map_or((decision, None), |(rule, plan)| (Decision::Rule(rule), Some(plan)));
        match decision {
            Decision::Rule(matched) => Ok(Selected { matched, plan, unrouted: None }),
            Decision::Reject(status, why) => {
                let reply = LocalReply::rejected(status, why);
                let rule = self.unrouted_rule(gateway, port, head.host);
                let Some(matched) = rule.filter(|_| status != StatusCode::MISDIRECTED_REQUEST) else {
                    return Err(reply);
                };
                Ok(Selected { matched, plan, unrouted: Some(reply) })
            }
        }
    }

    /// Joins a request with its rule.
    pub(super) fn routed<'a>(
        &'a self,
        gateway: &'a Key,
        port: u16,
        sent: &Sent<'_>,
        received: &'a Received,
        selected: Selected<'a>,
    ) -> RoutedRequest<'a> {
        RoutedRequest {
            plan: selected.plan,
            table: self,
            gateway,
            port,
            matched: selected.matched,
            parts: &received.parts,
            canonical: &received.canonical,
            client: received.client(sent, gateway),
            secure: received.is_secure(sent),
            tls: sent.tls,
            before_routing: self.before_routing(gateway, port, &received.canonical.host).unwrap_or_default(),
            unrouted: selected.unrouted,
            deciding: Default::default(),
        }
    }

    /// Explains a request whose TLS a class passes through. A client that is not admitted sees a closed connection,
    /// which is shown as 403.
    fn explain_passthrough<'t>(
        &'t self,
        (gateway, port): (&'t Key, u16),
        sent: &Sent<'_>,
    ) -> Option<RouteExplanation<'t>> {
        let (entry, found) = self.passthrough(gateway, port, &sent.server)?;
        let matched = Matched::new(&entry.listener.name, found);
        let tried =
            vec![(line(self, gateway, entry, &HostPattern::Exact(sent.server.clone()), found), MatchOutcome::Taken)];
        let is_closed = matched.action.policies.as_ref().is_some_and(|policies| policies.broken);
        let is_denied =
            is_closed || sent.sender.address.is_some_and(|client| !matched.action.admits_connection(client));
        let forecast = Forecast { reply: is_denied.then(|| summary(CLIENT_DENIED)), possible: Vec::new() };
        Some(self.served((gateway, port), &matched, tried, forecast))
    }

    /// The explanation of a request that a rule serves.
    fn served<'t>(
        &'t self,
        (gateway, port): (&'t Key, u16),
        matched: &Matched<'t>,
        tried: Vec<(RouteLine, MatchOutcome<'t>)>,
        forecast: Forecast,
    ) -> RouteExplanation<'t> {
        let backends = matched.action.backends.iter().filter_map(|backend| self.resolve(backend));
        let endpoints = backends.flat_map(|(service, number, port)| {
            port.endpoints.iter().map(move |endpoint| (service, (format!("{}:{number}", service.name), endpoint)))
        });
        let (services, endpoints) = endpoints.unzip();
        let policies = self.report(gateway, matched.listener, matched.route, matched.action);
        RouteExplanation { gateway, port, rejected: None, tried, endpoints, services, forecast, policies }
    }
}

/// Evaluates all matches of the request's host.
fn tried<'t>(
    table: &Table,
    gateway: &Key,
    entry: &'t ListenerEntry,
    head: &RequestHead<'_>,
) -> Vec<(RouteLine, MatchOutcome<'t>)> {
    let host = HostPattern::Exact(head.host.to_owned());
    let (mut tried, mut taken) = (Vec::new(), false);
    let covering = entry.hosts.sorted().into_iter().filter(|(pattern, _)| pattern.covers(&host));
    for (rank, (pattern, paths)) in covering.enumerate() {
        let all_count = rank == 0 || entry.ingress.is_none();
        for candidate in paths.sorted().into_iter().filter(|candidate| all_count || is_default(candidate)) {
            let verdict = match candidate.mismatch(head) {
                Some(lack) => MatchOutcome::Lacks(lack),
                None if std::mem::replace(&mut taken, true) => MatchOutcome::Later,
                None => MatchOutcome::Taken,
            };
            tried.push((line(table, gateway, entry, &pattern, candidate), verdict));
        }
    }
    tried
}

/// The explanation of a request that no rule serves.
fn rejection<'t>(
    (gateway, port): (&'t Key, u16),
    reply: Reply,
    tried: Vec<(RouteLine, MatchOutcome<'t>)>,
) -> RouteExplanation<'t> {
    let forecast = Forecast { reply: Some(reply), possible: Vec::new() };
    RouteExplanation {
        gateway,
        port,
        rejected: Some(reply),
        tried,
        endpoints: Vec::new(),
        services: Vec::new(),
        forecast,
        policies: PolicyReport::default(),
    }
}
