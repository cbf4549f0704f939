//! Builds the Gateway that stands for a Service's frontend, and the attachments of routes to it.

use super::{Gateway, Resource};
use crate::snapshot::{
    Attachment, Frontend, GatewayAddress, HostPattern, Listener, ListenerPolicies, Protocol, RouteHost, TlsVersions,
};

impl Frontend<'_> {
    /// The resource of a frontend that has routes on these ports.
    pub(crate) fn resource(ports: impl Iterator<Item = u16>) -> Resource {
        let listener = |port: u16| Listener {
            name: port.to_string(),
            port,
            protocol: Protocol::Http,
            hostname: HostPattern::Any,
            certificates: Vec::new(),
            versions: TlsVersions::default(),
            clients: None,
            policies: ListenerPolicies::default(),
        };
        // No object provides a generation, so the snapshot counts one.
        Resource::Gateway(Box::new(Gateway::new(GatewayAddress::Captured, ports.map(listener).collect())))
    }

    /// Attaches a route to a port. Hostnames are ignored for a Service parent (GEP-1294, "`hostnames` field").
    pub(crate) fn attachment(self, port: u16) -> Attachment {
        Attachment { gateway: self.key(), listener: port.to_string(), hosts: vec![RouteHost::named(HostPattern::Any)] }
    }
}
