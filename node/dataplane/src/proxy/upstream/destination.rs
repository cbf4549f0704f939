//! Finds the endpoints and the TLS settings of a backend, inside or outside the cluster.

use std::ops::Deref;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use meshgate_core::snapshot::{Authorities, BackendTarget, BackendTls, Key, Kind};
use meshgate_core::table::{ServicePort, Table};

use super::attempt::ServiceTls;
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::state::context::{LocalState, ProxyContext};
use crate::proxy::state::session::StickySession;
use crate::proxy::state::view::View;

/// A Gateway that presents no client certificate, neither here nor on the peer of the pod's node.
pub(super) static ANONYMOUS: LazyLock<Key> = LazyLock::new(|| Key::new(Kind::Gateway, "", ""));

/// TLS without a server name or verification, as nginx uses by default.
pub(crate) static UNVERIFIED: LazyLock<Arc<BackendTls>> = LazyLock::new(|| {
    Arc::new(BackendTls {
        hostname: String::new(),
        names: Vec::new(),
        authorities: Authorities::Anybody,
        client_certificate: None,
        any_gateway: false,
    })
});

/// Stands in for the Gateway when [`UNVERIFIED`] is used, so that the peer on the pod's node uses it too.
pub(crate) static UNVERIFYING: LazyLock<Key> = LazyLock::new(|| Key::new(Kind::Gateway, "", "(unverified)"));

/// How often traffic that waits for a newer table checks for one.
pub(crate) const TABLE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Returns a table that is newer than `known`, if there is one within [`TABLE_POLL_INTERVAL`].
pub(crate) async fn poll_newer_table(local: &LocalState, known: &Table) -> Option<Arc<View>> {
    let newer = || Some(local.view()).filter(|view| view.table.head() > known.head());
    if newer().is_none() {
        tokio::time::sleep(TABLE_POLL_INTERVAL).await;
    }
    newer()
}

/// The port of a backend, with its endpoints.
pub(crate) enum Destination<'t> {
    /// A Service's port in the table.
    Service(&'t ServicePort),
    /// The checked addresses of a host outside the cluster.
    External(Arc<ServicePort>),
    /// A Service's port with one more endpoint, which is terminating and has the client's session.
    Draining(Arc<ServicePort>),
    /// The members of an InferencePool that its picker has chosen, in order.
    Chosen(Arc<ServicePort>),
}

impl<'t> Destination<'t> {
    /// Finds the port. For a host outside the cluster, that may wait for DNS.
    pub(crate) async fn find(
        context: &ProxyContext,
        table: &'t Table,
        target: &BackendTarget,
    ) -> Result<Self, LocalReply> {
        match target {
            BackendTarget::Service { service, port } => {
                table.service(service, *port).map(Destination::Service).ok_or(local_reply::BACKEND_INVALID)
            }
            // Boxed, to keep the future of every other request small.
            BackendTarget::External(target) => {
                Box::pin(context.external.port(target, table)).await.map(Destination::External)
            }
            BackendTarget::Invalid { .. } => Err(local_reply::BACKEND_INVALID),
        }
    }

    /// Adds the endpoint of the client's session, if it is terminating but still serving. Terminating endpoints get no
    /// probes, so a rule with a health check does not use them.
    pub(crate) fn keep_session(&mut self, table: &Table, target: &BackendTarget, sticky: &StickySession<'_>) {
        let Some((session, rule)) = sticky.session.zip(sticky.writer) else { return };
        let is_checked = rule.policies.as_ref().is_some_and(|it| matches!(it.backend.health_check, Some(Some(_))));
        if is_checked || self.endpoints.iter().any(|endpoint| endpoint.id == session.endpoint) {
            return;
        }
        if let Some(endpoint) = table.draining_endpoints(target).into_iter().find(|it| it.id == session.endpoint) {
            let mut port = ServicePort::clone(self);
            port.endpoints.push(endpoint);
            *self = Destination::Draining(Arc::new(port));
        }
    }
}

impl Deref for Destination<'_> {
    type Target = ServicePort;

    fn deref(&self) -> &ServicePort {
        match self {
            Destination::Service(port) => port,
            Destination::External(port) | Destination::Draining(port) | Destination::Chosen(port) => port,
        }
    }
}

/// The TLS configuration for a Gateway's requests to a port, or `None` for plain text. Fails if TLS is required but
/// unusable. `route` is `None` for a subrequest.
pub(crate) fn upstream_tls<'a>(
    context: &ProxyContext,
    (view, gateway, route): (&View, &Key, Option<&Key>),
    (target, tls): (&'a BackendTarget, Option<&Arc<BackendTls>>),
) -> Result<Option<ServiceTls<'a>>, LocalReply> {
    let Some(tls) = tls else { return Ok(None) };
    let stand_in = if Arc::ptr_eq(tls, &UNVERIFIED) { Some(&*UNVERIFYING) } else { stand_in(gateway, route, target) };
    let gateway = stand_in.unwrap_or(gateway);
    let tls = view.tls_config(&context.upstream_tls, gateway, tls).ok_or(local_reply::BACKEND_UNTRUSTED)?;
    Ok(Some(ServiceTls { tls, target, stand_in }))
}

/// What replaces an IngressClass that must not present the certificate of `proxy-ssl-secret`. Only a route in the
/// Service's namespace has that certificate's rights.
fn stand_in(gateway: &Key, route: Option<&Key>, target: &BackendTarget) -> Option<&'static Key> {
    let service = match target {
        BackendTarget::Service { service, .. } => Some(service),
        BackendTarget::External(target) => target.service.as_ref(),
        BackendTarget::Invalid { .. } => None,
    };
    let is_own = || route.zip(service).is_some_and(|(route, service)| route.namespace == service.namespace);
    (gateway.namespace.is_empty() && !is_own()).then(|| &*ANONYMOUS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_route_in_the_namespace_of_the_service_uses_its_certificate() {
        let web = BackendTarget::Service { service: Key::new(Kind::Service, "a", "web"), port: 443 };
        let class = Key::new(Kind::Gateway, "", "nginx");
        let [own, other] = ["a", "b"].map(|namespace| Key::new(Kind::Ingress, namespace, "app"));
        assert_eq!(stand_in(&class, Some(&own), &web), None);
        assert_eq!(stand_in(&class, Some(&other), &web), Some(&*ANONYMOUS));
        assert_eq!(stand_in(&class, None, &web), Some(&*ANONYMOUS));
        assert_eq!(stand_in(&Key::new(Kind::Gateway, "b", "edge"), None, &web), None, "a Gateway keeps its own");
    }
}
