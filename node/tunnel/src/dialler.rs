//! Opens QUIC connections to peers, over UDP or over the TCP fallback.

use std::net::SocketAddr;
use std::sync::Arc;

use meshgate_identity::{MeshTls, NodeName};
use quinn::{Connection, Endpoint};
use tokio::time::timeout;

use super::TunnelConfig;
use super::endpoint::{self, Below, CONNECT_LIMIT, SERVER_NAME};
use super::tcp::{self, Carrier};

/// What dialling takes.
#[derive(Clone)]
pub(super) struct Dialler {
    pub config: Arc<TunnelConfig>,
    /// By UDP.
    pub endpoint: Endpoint,
    /// By TCP.
    pub tls: MeshTls,
}

impl Dialler {
    /// A connection to `node`, or to whoever listens at the address. What is dialled by TCP lives as long as its
    /// carrier is driven.
    pub(super) async fn dial(
        &self,
        node: Option<&NodeName>,
        address: SocketAddr,
        alpn: &[u8],
        below: Below,
    ) -> Result<(Connection, Option<Carrier>), String> {
        if below == Below::Tcp {
            let (connection, carrier) = tcp::dial(&self.config, &self.tls, node, address, alpn).await?;
            return Ok((connection, Some(carrier)));
        }
        let tls = endpoint::client_config(&self.config, node, alpn, below).map_err(|error| error.to_string())?;
        let connecting = self.endpoint.connect_with(tls, address, SERVER_NAME).map_err(|error| error.to_string())?;
        match timeout(CONNECT_LIMIT, connecting).await {
            Ok(connected) => Ok((connected.map_err(|error| error.to_string())?, None)),
            Err(_) => Err(format!("no answer from {address} within {CONNECT_LIMIT:?}")),
        }
    }
}
