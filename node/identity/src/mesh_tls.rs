//! Mutually authenticated TLS over TCP between peers: for replication, and for tunnels where UDP is blocked.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use rustls_pki_types::ServerName;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::{IdentityError, NodeIdentity, NodeName, RevocableStream};

/// ALPN protocol of replication connections.
pub const SYNC_ALPN: &[u8] = b"meshgate-sync/1";

/// Timeout of the TCP connect, and separately of the handshake.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Opens and accepts connections of the mesh. Cheap to clone.
#[derive(Clone)]
pub struct MeshTls {
    identity: NodeIdentity,
    acceptor: TlsAcceptor,
    alpn: &'static [u8],
}

impl MeshTls {
    /// Creates connectors for replication. They pick up renewals of `identity`.
    pub fn new(identity: NodeIdentity) -> Result<Self, IdentityError> {
        Self::speaking(identity, SYNC_ALPN)
    }

    /// Like [`MeshTls::new`], for another ALPN protocol.
    pub fn speaking(identity: NodeIdentity, alpn: &'static [u8]) -> Result<Self, IdentityError> {
        let acceptor = TlsAcceptor::from(identity.server_config(&[alpn])?);
        Ok(MeshTls { identity, acceptor, alpn })
    }

    /// Performs the server's side of the handshake, and returns the stream with the client's node name.
    pub async fn accept(&self, stream: TcpStream) -> Result<(TlsStream<TcpStream>, NodeName), IdentityError> {
        let _ = stream.set_nodelay(true);
        let stream = with_timeout(self.acceptor.accept(stream)).await?;
        self.named(stream.into())
    }

    /// Connects to `node`, or to any mesh node at the address if `node` is `None`. `bind_ip` is the source address.
    pub async fn dial(
        &self,
        node: Option<&NodeName>,
        address: SocketAddr,
        bind_ip: Option<IpAddr>,
    ) -> Result<(TlsStream<TcpStream>, NodeName), IdentityError> {
        let config = self.identity.client_config(node, self.alpn)?;
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }.map_err(tls)?;
        if let Some(ip) = bind_ip {
            socket.bind(SocketAddr::new(ip, 0)).map_err(tls)?;
        }
        let stream = with_timeout(socket.connect(address)).await?;
        let _ = stream.set_nodelay(true);
        let name = ServerName::IpAddress(address.ip().into());
        let stream = with_timeout(TlsConnector::from(config).connect(name, stream)).await?;
        self.named(stream.into())
    }

    /// Makes a stream's reads and writes fail once the peer's node is removed.
    pub fn revocable(&self, stream: TlsStream<TcpStream>) -> RevocableStream {
        RevocableStream::new(stream, self.identity.trust().removed())
    }

    fn named(&self, stream: TlsStream<TcpStream>) -> Result<(TlsStream<TcpStream>, NodeName), IdentityError> {
        let (_, connection) = stream.get_ref();
        if connection.alpn_protocol() != Some(self.alpn) {
            return Err(IdentityError::Tls("the peer did not negotiate the expected ALPN protocol".into()));
        }
        let node = self.identity.trust().peer_node(connection.peer_certificates().unwrap_or_default())?;
        Ok((stream, node))
    }
}

/// Runs a connect or a handshake with its timeout.
pub(super) async fn with_timeout<T>(work: impl Future<Output = std::io::Result<T>>) -> Result<T, IdentityError> {
    timeout(TIMEOUT, work).await.map_err(|_| IdentityError::Timeout(TIMEOUT))?.map_err(tls)
}

pub(super) fn tls(error: std::io::Error) -> IdentityError {
    IdentityError::Tls(error.to_string())
}
