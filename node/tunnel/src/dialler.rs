//! Opens QUIC connections to peers, over UDP or over the TCP fallback.

use std::net::SocketAddr;
use std::sync::Arc;

use meshgate_identity::{MeshTls, NodeName};
use quinn::{Connection, Endpoint};
use tokio::time::timeout;

use super::TunnelConfig;
use super::endpoint::{self, CONNECT_TIMEOUT, SERVER_NAME, Underlay};
use super::tcp::{self, Carrier};
use super::window::Window;

/// Dials peers over either transport.
#[derive(Clone)]
pub(super) struct Dialler {
    pub config: Arc<TunnelConfig>,
    /// The QUIC endpoint for UDP.
    pub endpoint: Endpoint,
    /// The outer TLS of the TCP fallback.
    pub tls: MeshTls,
}

impl Dialler {
    /// Connects to `node`, or to any mesh node at the address if `node` is `None`. A connection over TCP lives only as
    /// long as its carrier is driven, and always has small windows.
    pub(super) async fn dial(
        &self,
        node: Option<&NodeName>,
        address: SocketAddr,
        alpn: &[u8],
        below: Underlay,
        window: Window,
    ) -> Result<(Connection, Option<Carrier>), String> {
        if below == Underlay::Tcp {
            let (connection, carrier) = tcp::dial(&self.config, &self.tls, node, address, alpn).await?;
            return Ok((connection, Some(carrier)));
        }
        let tls =
            endpoint::client_config(&self.config, node, alpn, below, window).map_err(|error| error.to_string())?;
        let connecting = self.endpoint.connect_with(tls, address, SERVER_NAME).map_err(|error| error.to_string())?;
        match timeout(CONNECT_TIMEOUT, connecting).await {
            Ok(connected) => Ok((connected.map_err(|error| error.to_string())?, None)),
            Err(_) => Err(format!("no response from {address} within {CONNECT_TIMEOUT:?}")),
        }
    }
}
