//! How a class that replaces ingress-nginx routes, where that differs from other classes.

use super::gateway::ListenerEntry;
use super::ingress_hosts::is_class;
use super::path::Candidate;
use super::{RequestHead, Table};
use crate::admission::GatewayPlan;
use crate::sanitize::path::{decoded, hides_dots};
use crate::snapshot::{HostPattern, Key};

/// The path that load balancers probe.
pub(super) const HEALTH_PATH: &str = "/healthz";

const HTTPS_PORT: u16 = 443;

impl Table {
    /// Whether a Gateway is that of an IngressClass which replaces ingress-nginx.
    pub fn replaces_nginx(&self, gateway: &Key) -> bool {
        self.gateways.get(gateway).and_then(|entry| entry.plan.as_deref()).is_some_and(GatewayPlan::replaces_nginx)
    }

    /// Whether a load balancer has terminated the TLS of a plain connection to a listener's `port`. `dialled` is the port
    /// in its PROXY protocol header, if it has one.
    pub fn is_tls_offloaded(&self, gateway: &Key, port: u16, dialled: u16) -> bool {
        // A class has a plain listener on that port only with `tlsOffloaded`.
        port == HTTPS_PORT && is_class(gateway) || dialled == HTTPS_PORT && self.replaces_nginx(gateway)
    }

    /// Whether a request is a load balancer's probe, whose host no Ingress names.
    #[inline]
    pub(super) fn is_health_check(&self, gateway: &Key, listener: &ListenerEntry, head: &RequestHead<'_>) -> bool {
        let is_undeclared = || {
            let paths = listener.hosts.find(head.host, Some);
            paths.map(std::ptr::from_ref) == listener.hosts.get(&HostPattern::Any).map(std::ptr::from_ref)
        };
        head.path == HEALTH_PATH && self.replaces_nginx(gateway) && is_undeclared()
    }

    /// Whether a host is served on a connection whose server name is that of another. One that checks client
    /// certificates is not, because the handshake has requested none for it.
    pub(super) fn serves_under_any_name(&self, gateway: &Key, port: u16, host: &str) -> bool {
        self.replaces_nginx(gateway) && self.requested_trust(gateway, port, host).is_empty()
    }

    /// The match of a path after its escapes are decoded and its slashes merged.
    pub(super) fn find_decoded<'t>(
        &self,
        gateway: &Key,
        listener: &'t ListenerEntry,
        head: &RequestHead<'_>,
    ) -> Option<&'t Candidate> {
        if !self.replaces_nginx(gateway) || hides_dots(head.path) {
            return None;
        }
        listener.find(&RequestHead { path: &decoded(head.path)?, ..*head })
    }
}
