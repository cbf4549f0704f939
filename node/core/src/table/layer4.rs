//! Routing of TCP connections and UDP datagrams. The route is chosen by listener, or by SNI for TLS.
//!
//! A layer 4 route is one rule that matches everything, so it shares the precedence logic of HTTP routes: most specific
//! hostname, then age, then name.

use http::{HeaderMap, Method};

use super::gateway::ListenerEntry;
use super::{Matched, RequestHead, ServicePort, Table, server_name};
use crate::snapshot::{AppProtocol, Key, Listener, Protocol};

/// The listener and route for a TCP connection or UDP flow.
#[derive(Clone, Copy, Debug)]
pub struct Layer4Match<'t> {
    /// The listener.
    pub listener: &'t Listener,
    /// The matching route, if any.
    pub route: Option<Matched<'t>>,
}

impl Table {
    /// Routes a TCP connection to a Gateway's port. For TLS, `sni` is the requested server name (empty if the client
    /// sent none). Returns `None` if no listener matches.
    pub fn connection(&self, gateway: &Key, port: u16, sni: Option<&str>) -> Option<Layer4Match<'_>> {
        let name = server_name(sni.unwrap_or_default());
        if let Some((entry, found)) = self.passthrough(gateway, port, &name) {
            let route = Some(Matched::new(&entry.listener.name, found));
            return Some(Layer4Match { listener: &entry.listener, route });
        }
        let (entry, _) = self.select_listener(gateway, port, &name)?;
        Some(Layer4Match { listener: &entry.listener, route: route(entry, &name) })
    }

    /// Whether a Gateway's port has an HTTPS listener.
    pub fn has_https_listener(&self, gateway: &Key, port: u16) -> bool {
        self.gateways.get(gateway).is_some_and(|entry| entry.protocols(port).contains(&Protocol::Https))
    }

    /// Whether a Gateway's port has a listener for TLSRoutes, in either mode.
    pub fn has_tls_listener(&self, gateway: &Key, port: u16) -> bool {
        self.gateways.get(gateway).is_some_and(|entry| entry.has_tls_listener(port))
    }

    /// The ALPN protocol ID to select for a client whose decrypted bytes are relayed to a Service's port. A port with
    /// upstream TLS has none, because the handshake with its pods negotiates no protocol.
    pub fn alpn_protocol(&self, service: &Key, port: u16) -> Option<&str> {
        match self.service(service, port).filter(|port| port.tls.is_none())?.app {
            AppProtocol::H2c => Some("h2"),
            AppProtocol::Http1 => self.services.alpn_protocol(service, port),
        }
    }

    /// Routes a datagram sent to a Gateway's port.
    pub fn datagram(&self, gateway: &Key, port: u16) -> Option<Layer4Match<'_>> {
        let entry = self.gateways.get(gateway)?.udp(port)?;
        Some(Layer4Match { listener: &entry.listener, route: route(entry, "") })
    }

    /// A Service's UDP port.
    pub fn udp_service(&self, service: &Key, port: u16) -> Option<&ServicePort> {
        self.datagrams.port(service, port)
    }
}

fn route<'t>(entry: &'t ListenerEntry, name: &str) -> Option<Matched<'t>> {
    let headers = HeaderMap::new();
    let (method, query, sni) = (&Method::GET, None, None);
    let head = RequestHead { host: name, path: "/", query, method, headers: &headers, sni, verified: None };
    let found = entry.hosts.find(name, |paths| paths.find(&head))?;
    // A listener whose protocol just changed may still have routes of the old protocol.
    found.rule.route.kind.is_layer4().then(|| Matched::new(&entry.listener.name, found))
}
