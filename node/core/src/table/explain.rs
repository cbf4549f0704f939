//! Explains a routing decision for `meshctl explain`: the result of [`Table::decide`], and the host's matches in
//! evaluation order, each with the reason it failed.

use http::uri::Scheme;
use http::{Version, request};

use super::lines::line;
use super::mismatch::Mismatch;
use super::{Decision, Endpoint, RequestHead, RouteLine, Table};
use crate::sanitize::{self, Connection, Refused};
use crate::snapshot::{BackendTarget, HostPattern, Key, Kind, Protocol};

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
    /// The Gateway.
    pub gateway: &'t Key,
    /// The port on which the request would arrive.
    pub port: u16,
    /// The status and reason of the local reply, if no rule serves the request.
    pub rejected: Option<(u16, &'static str)>,
    /// Matches of the host, in the order in which they are tried.
    pub tried: Vec<(RouteLine, MatchOutcome<'t>)>,
    /// Endpoints of the rule's backends, each with the backend's `name:port`.
    pub endpoints: Vec<(String, &'t Endpoint)>,
}

impl Table {
    /// Explains how each Gateway that could receive the request would route it. A Gateway qualifies if it passes
    /// `wanted` and has a listener for the scheme of `parts.uri`, and for its port if one is given. The client is
    /// assumed to have a valid certificate where one is required.
    ///
    /// # Errors
    /// The request is invalid, so every Gateway rejects it before routing ([`sanitize::request`]).
    pub fn explain(
        &self,
        mut parts: request::Parts,
        wanted: impl Fn(&Key) -> bool,
    ) -> Result<Vec<RouteExplanation<'_>>, Refused> {
        // In HTTP/2 the URI alone gives the host, so no `Host` header is needed.
        parts.version = Version::HTTP_2;
        let tls = parts.uri.scheme() == Some(&Scheme::HTTPS);
        let asked = parts.uri.port_u16();
        let mut connection = Connection::new([0, 0, 0, 0].into(), asked.unwrap_or(if tls { 443 } else { 80 }));
        connection.tls = tls;
        let canonical = sanitize::request(&mut parts, &connection)?;
        let head = RequestHead {
            host: &canonical.host,
            path: &canonical.path,
            query: canonical.query.as_deref(),
            method: &parts.method,
            headers: &parts.headers,
            sni: tls.then_some(&canonical.host),
            verified: None,
        };
        let mut gateways: Vec<&Key> =
            self.gateways().filter(|gateway| gateway.kind == Kind::Gateway && wanted(gateway)).collect();
        gateways.sort_unstable();
        let ports = gateways.into_iter().flat_map(|gateway| self.ports(gateway, tls).map(move |port| (gateway, port)));
        Ok(ports
            .filter(|(_, port)| asked.is_none_or(|asked| asked == *port))
            .filter_map(|(gateway, port)| self.explain_at(gateway, port, &head))
            .collect())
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

    /// Returns `None` if no listener on the port matches the host.
    fn explain_at<'t>(&'t self, gateway: &'t Key, port: u16, head: &RequestHead<'_>) -> Option<RouteExplanation<'t>> {
        let (entry, _) = self.select_listener(gateway, port, head.host)?;
        let trust = entry.listener.clients.as_ref().map(|clients| clients.trust.as_slice());
        let head = RequestHead { verified: trust, ..*head };
        let host = HostPattern::Exact(head.host.to_owned());
        let (mut tried, mut taken) = (Vec::new(), false);
        for (pattern, paths) in entry.hosts.sorted().into_iter().filter(|(pattern, _)| pattern.covers(&host)) {
            for candidate in paths.sorted() {
                let verdict = match candidate.mismatch(&head) {
                    Some(lack) => MatchOutcome::Lacks(lack),
                    None if std::mem::replace(&mut taken, true) => MatchOutcome::Later,
                    None => MatchOutcome::Taken,
                };
                tried.push((line(gateway, entry, &pattern, candidate), verdict));
            }
        }
        let (rejected, endpoints) = match self.decide(gateway, port, &head) {
            Decision::Reject(status, reason) => (Some((status.as_u16(), reason)), Vec::new()),
            Decision::Rule(matched) => {
                let backends = matched.action.backends.iter().filter_map(|backend| match &backend.target {
                    BackendTarget::Service { service, port } => Some((service, *port)),
                    BackendTarget::Invalid { .. } => None,
                });
                let endpoints = backends.flat_map(|(service, port)| {
                    let found = self.service(service, port).into_iter().flat_map(|found| &found.endpoints);
                    found.map(move |endpoint| (format!("{}:{port}", service.name), endpoint))
                });
                (None, endpoints.collect())
            }
        };
        Some(RouteExplanation { gateway, port, rejected, tried, endpoints })
    }
}
