//! Connections and datagrams that are not looked into: the route is that of their listener, or of
//! the server name that their TLS asks for.
//!
//! Such a route is one rule that matches everything, so that its place among others (the most specific
//! hostname, then age and name) is decided where that of all routes is.

use http::{HeaderMap, Method};

use super::gateway::ListenerEntry;
use super::{Matched, RequestHead, ServicePort, Table, server_name};
use crate::snapshot::{Key, Listener};

/// What a connection or a flow meets.
#[derive(Clone, Copy, Debug)]
pub struct Met<'t> {
    /// The listener.
    pub listener: &'t Listener,
    /// The route that serves it; `None` without one.
    pub route: Option<Matched<'t>>,
}

impl Table {
    /// What a TCP connection to a Gateway's port meets; with `sni`, the server name that a TLS client
    /// asks for (empty for none). `None`: no listener is for it.
    pub fn connection(&self, gateway: &Key, port: u16, sni: Option<&str>) -> Option<Met<'_>> {
        let name = server_name(sni.unwrap_or_default());
        let (entry, _) = self.meet(gateway, port, &name)?;
        Some(Met { listener: &entry.listener, route: route(entry, &name) })
    }

    /// What a datagram to a Gateway's port meets.
    pub fn datagram(&self, gateway: &Key, port: u16) -> Option<Met<'_>> {
        let entry = self.gateways.get(gateway)?.udp(port)?;
        Some(Met { listener: &entry.listener, route: route(entry, "") })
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
    // A listener that has become one of another protocol has no routes of that one yet.
    found.rule.route.kind.is_layer4().then(|| Matched::new(&entry.listener.name, found))
}
