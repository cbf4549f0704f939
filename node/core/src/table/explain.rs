//! Why a request goes where it goes, for `meshctl explain`: what [`Table::decide`] says, and the matches of the
//! host in the order in which they are tried, each with what the request lacks of it.

use http::uri::Scheme;
use http::{Version, request};

use super::lines::line;
use super::mismatch::Lack;
use super::{Decision, Endpoint, RequestHead, RouteLine, Table};
use crate::sanitize::{self, Connection, Refused};
use crate::snapshot::{BackendTarget, HostPattern, Key, Kind, Protocol};

/// What a match says to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict<'t> {
    /// Its rule serves the request.
    Taken,
    /// It holds too, and stands behind the one that is taken.
    Later,
    /// It does not hold.
    Lacks(Lack<'t>),
}

/// What a Gateway does with a request.
#[derive(Debug)]
pub struct Explained<'t> {
    /// The Gateway.
    pub gateway: &'t Key,
    /// The port that the request would come to.
    pub port: u16,
    /// The status and the reason of the Gateway's own answer, where no rule serves the request.
    pub rejected: Option<(u16, &'static str)>,
    /// Matches of the host, in the order in which they are tried.
    pub tried: Vec<(RouteLine, Verdict<'t>)>,
    /// Endpoints of the backends that the rule has, each with the backend's `name:port`.
    pub endpoints: Vec<(String, &'t Endpoint)>,
}

impl Table {
    /// What becomes of a request, at each Gateway that a client could send it to: one with a listener for the
    /// scheme of `parts.uri`, and for its port if it has one. A client that is asked for a certificate is taken to
    /// have a valid one. `wanted` chooses among the Gateways.
    ///
    /// # Errors
    /// Every Gateway refuses it before any route is looked at ([`sanitize::request`]).
    pub fn explain(
        &self,
        mut parts: request::Parts,
        wanted: impl Fn(&Key) -> bool,
    ) -> Result<Vec<Explained<'_>>, Refused> {
        // There the address alone names the host.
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

    /// The ports of a Gateway on which HTTP is spoken, with or without TLS.
    fn ports(&self, gateway: &Key, tls: bool) -> impl Iterator<Item = u16> {
        let protocol = if tls { Protocol::Https } else { Protocol::Http };
        let listeners = self.gateways.get(gateway).into_iter().flat_map(|entry| entry.listeners());
        let mut ports: Vec<u16> =
            listeners.map(|entry| &entry.listener).filter(|it| it.protocol == protocol).map(|it| it.port).collect();
        ports.sort_unstable();
        ports.dedup();
        ports.into_iter()
    }

    /// `None`: no listener of the port has the host.
    fn explain_at<'t>(&'t self, gateway: &'t Key, port: u16, head: &RequestHead<'_>) -> Option<Explained<'t>> {
        let (entry, _) = self.meet(gateway, port, head.host)?;
        let trust = entry.listener.clients.as_ref().map(|clients| clients.trust.as_slice());
        let head = RequestHead { verified: trust, ..*head };
        let host = HostPattern::Exact(head.host.to_owned());
        let (mut tried, mut taken) = (Vec::new(), false);
        for (pattern, paths) in entry.hosts.sorted().into_iter().filter(|(pattern, _)| pattern.covers(&host)) {
            for candidate in paths.sorted() {
                let verdict = match candidate.lacks(&head) {
                    Some(lack) => Verdict::Lacks(lack),
                    None if std::mem::replace(&mut taken, true) => Verdict::Later,
                    None => Verdict::Taken,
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
        Some(Explained { gateway, port, rejected, tried, endpoints })
    }
}
