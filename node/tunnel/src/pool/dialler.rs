//! Opens QUIC connections to peers, over UDP or over the TCP fallback.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use meshgate_identity::MeshTls;
use quinn::{ClientConfig, Connection, Endpoint};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::metrics::PeerFailure;
use crate::pool::class::Class;
use crate::pool::peers::{Peer, Reader};
use crate::revocation::{close_when_revoked, confirm_accepted, was_refused};
use crate::socket::endpoint::{self, CONNECT_TIMEOUT, SERVER_NAME, Underlay};
use crate::socket::tcp::{self, Carrier};
use crate::socket::window::Window;
use crate::{TunnelConfig, TunnelError, TunnelMetrics};

const LOG: &str = "meshgate_tunnel::dialler";

/// Dials peers over either transport.
#[derive(Clone)]
pub(crate) struct Dialler {
    pub config: Arc<TunnelConfig>,
    /// The QUIC endpoint for UDP.
    pub endpoint: Endpoint,
    /// The outer TLS of the TCP fallback.
    pub tls: MeshTls,
    /// On a worker thread: the number by which the other node picks one of its own.
    worker: Option<u8>,
}

impl Dialler {
    /// Registers `socket` with the current runtime.
    pub(crate) fn new(config: Arc<TunnelConfig>, socket: UdpSocket, worker: Option<u8>) -> Result<Self, TunnelError> {
        let endpoint = endpoint::dialling(socket, &config)?;
        let tls = MeshTls::speaking(config.identity.clone(), tcp::TCP_ALPN);
        let tls = tls.map_err(|error| TunnelError::Config(error.to_string()))?;
        Ok(Dialler { config, endpoint, tls, worker })
    }

    /// Starts the dials that a peer needs: over UDP, and over TCP if UDP seems blocked.
    pub(crate) fn fill(&self, peer: &Arc<Peer>, metrics: &TunnelMetrics, tasks: &mut JoinSet<()>) {
        for below in [Underlay::Udp, Underlay::Tcp] {
            if let Some(kind) = peer.begin_dial(below) {
                tasks.spawn(self.clone().connect(Arc::clone(peer), kind, below, metrics.clone()));
            }
        }
    }

    /// Adds a connection to the peer's pool, and reads it until it ends.
    async fn connect(self, peer: Arc<Peer>, (class, window): (Class, Window), below: Underlay, metrics: TunnelMetrics) {
        let (connection, carrier) = match self.dial_peer(&peer, below, window).await {
            Ok((connection, carrier)) => (Ok(connection), carrier),
            Err(error) => (Err(error), None),
        };
        metrics.dialled(match (&connection, below) {
            (Ok(_), Underlay::Udp) => "ok",
            (Ok(_), Underlay::Tcp) => "tcp",
            (Err(_), Underlay::Udp) => "failed",
            (Err(_), Underlay::Tcp) => "tcp_failed",
        });
        if let Err(error) = &connection {
            tracing::debug!(target: LOG, peer = %peer.node, address = %peer.address, %error, "tunnel dial failed");
        }
        let (reader, dialled) = (Reader::default(), connection.as_ref().ok().cloned());
        peer.end_dial((class, window), below, connection.map(|connection| (connection, reader.clone())));
        if dialled.is_none() && peer.unreachable().is_some() {
            metrics.peer_failed(&peer.node, PeerFailure::Dial);
        }
        let has_refused = Arc::clone(&peer.has_refused);
        drop(peer);
        let received = async {
            if let Some(connection) = dialled {
                // A separate task, so that receiving a datagram does not poll it.
                let mut revocation = JoinSet::new();
                revocation.spawn(close_when_revoked(connection.clone(), self.config.identity.trust().clone()));
                reader.run(connection.clone()).await;
                has_refused.fetch_or(was_refused(&connection), Ordering::Relaxed);
            }
        };
        match carrier {
            Some(carrier) => drop(tokio::join!(received, carrier.carry())),
            None => received.await,
        }
    }

    /// Dials for the pool. Over TCP, the outer TLS reports a refusal before the dial ends.
    async fn dial_peer(
        &self,
        peer: &Peer,
        below: Underlay,
        window: Window,
    ) -> Result<(Connection, Option<Carrier>), String> {
        let (connection, carrier) = self.dial(peer, below, window).await?;
        if below == Underlay::Udp && peer.has_refused.load(Ordering::Relaxed) {
            confirm_accepted(&connection).await?;
            peer.has_refused.store(false, Ordering::Relaxed);
        }
        Ok((connection, carrier))
    }

    /// Opens a data connection. One over TCP lives only as long as its carrier is driven.
    pub(crate) async fn dial(
        &self,
        peer: &Peer,
        below: Underlay,
        window: Window,
    ) -> Result<(Connection, Option<Carrier>), String> {
        let (node, address) = (Some(&peer.node), peer.address);
        let client = endpoint::client_config(&self.config, node, endpoint::HTTP_ALPN, below, window, self.worker)
            .map_err(|error| error.to_string())?;
        if below == Underlay::Tcp {
            let (connection, carrier) = tcp::dial(&self.config, &self.tls, node, address, client).await?;
            return Ok((connection, Some(carrier)));
        }
        Ok((self.dial_udp(client, address).await?, None))
    }

    /// Connects over UDP with the given settings.
    pub(crate) async fn dial_udp(&self, client: ClientConfig, address: SocketAddr) -> Result<Connection, String> {
        let connecting = self.endpoint.connect_with(client, address, SERVER_NAME).map_err(|error| error.to_string())?;
        match timeout(CONNECT_TIMEOUT, connecting).await {
            Ok(connected) => connected.map_err(|error| error.to_string()),
            Err(_) => Err(format!("no response from {address} within {CONNECT_TIMEOUT:?}")),
        }
    }
}
