//! Finds the endpoints and the TLS settings of a backend, inside or outside the cluster.

use std::ops::Deref;
use std::sync::Arc;

use meshgate_core::snapshot::{BackendTarget, BackendTls, Key};
use meshgate_core::table::{ServicePort, Table};

use super::attempt::ServiceTls;
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::state::context::ProxyContext;
use crate::proxy::state::view::View;

/// The port of a backend, with its endpoints.
pub(crate) enum Destination<'t> {
    /// A Service's port in the table.
    Service(&'t ServicePort),
    /// The checked addresses of a host outside the cluster.
    External(Arc<ServicePort>),
}

impl<'t> Destination<'t> {
    /// Finds the port. For a host outside the cluster, that may wait for DNS.
    pub async fn find(context: &ProxyContext, table: &'t Table, target: &BackendTarget) -> Result<Self, LocalReply> {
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
}

impl Deref for Destination<'_> {
    type Target = ServicePort;

    fn deref(&self) -> &ServicePort {
        match self {
            Destination::Service(port) => port,
            Destination::External(port) => port,
        }
    }
}

/// The TLS configuration for a Gateway's requests to a port, or `None` for plain text. Fails if TLS is required but
/// unusable.
pub(crate) fn upstream_tls<'a>(
    context: &ProxyContext,
    (view, gateway): (&View, &Key),
    (target, tls): (&'a BackendTarget, Option<&Arc<BackendTls>>),
) -> Result<Option<ServiceTls<'a>>, LocalReply> {
    let Some(tls) = tls else { return Ok(None) };
    let tls = view.tls_config(&context.upstream_tls, gateway, tls).ok_or(local_reply::BACKEND_UNTRUSTED)?;
    Ok(Some(ServiceTls { tls, target }))
}
