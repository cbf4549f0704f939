//! On whose behalf a request is sent to a pod: a client's, or a Gateway's own.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use meshgate_core::snapshot::Key;

use super::context::{ConnectionInfo, ProxyContext};
use super::logins::Logins;
use crate::proxy::policy::authorization::ConnectionVerdicts;

/// What policies and the pod's peer need to know about the source of a request.
#[derive(Clone, Copy)]
pub(crate) struct RequestOrigin<'a> {
    pub gateway: &'a Key,
    pub client: &'a SocketAddr,
    pub verdicts: &'a ConnectionVerdicts,
    /// `None` for a Gateway's own request.
    pub connection: Option<&'a ConnectionInfo>,
}

impl<'a> RequestOrigin<'a> {
    /// The listener's port, or zero without a client.
    pub(crate) fn port(self) -> u16 {
        self.connection.map_or(0, |connection| connection.port)
    }

    /// The destination address of a PROXY protocol header.
    pub(crate) fn dialled(self) -> SocketAddr {
        self.connection.map_or(*self.client, |connection| connection.dialled)
    }

    pub(crate) fn logins(self) -> Option<&'a Logins> {
        self.connection.map(|connection| &*connection.logins)
    }
}

/// A source of requests.
pub(crate) trait AsOrigin: Send + Sync {
    fn origin(&self) -> RequestOrigin<'_>;
}

impl AsOrigin for Arc<ConnectionInfo> {
    fn origin(&self) -> RequestOrigin<'_> {
        RequestOrigin { gateway: &self.gateway, client: &self.client, verdicts: &self.verdicts, connection: Some(self) }
    }
}

/// A Gateway that sends a request without any client, as it does to export spans.
pub(crate) struct GatewayOrigin {
    gateway: Key,
    address: SocketAddr,
    verdicts: ConnectionVerdicts,
}

impl GatewayOrigin {
    pub(crate) fn new(context: &ProxyContext, gateway: Key) -> Self {
        let address = SocketAddr::new(context.source.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), 0);
        GatewayOrigin { gateway, address, verdicts: ConnectionVerdicts::default() }
    }
}

impl AsOrigin for GatewayOrigin {
    fn origin(&self) -> RequestOrigin<'_> {
        RequestOrigin { gateway: &self.gateway, client: &self.address, verdicts: &self.verdicts, connection: None }
    }
}
