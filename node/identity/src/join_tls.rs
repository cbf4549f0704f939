//! TLS for join requests. The server presents a reconciler certificate. The client presents none, and authenticates
//! with a token afterwards.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use rcgen::ExtendedKeyUsagePurpose;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

use super::authority::{BACKDATED, Leaf, NODE_LIFE};
use super::mesh_tls::{tls, with_timeout};
use super::tls::{join_client_config, join_server_config};
use super::x509::{new_key, signing_key};
use super::{IdentityError, MeshCa, NodeName, SpiffeId, Trust};

/// ALPN protocol of join connections.
const ALPN: &[u8] = b"meshgate-join/1";

/// Accepts and opens join connections.
#[derive(Clone)]
pub struct JoinTls(TlsAcceptor);

impl JoinTls {
    /// Creates the reconciler's side, which issues its own certificate from `ca`.
    pub fn server(ca: MeshCa, node: NodeName) -> Result<Self, IdentityError> {
        let shown = ReconcilerCertResolver { ca, node, current: Mutex::default() };
        // Issue the first certificate now, so that an error surfaces at startup and not at each handshake.
        shown.now()?;
        Ok(JoinTls(TlsAcceptor::from(join_server_config(Arc::new(shown), ALPN)?)))
    }

    /// Performs the reconciler's side of a handshake.
    pub async fn accept(&self, stream: TcpStream) -> Result<server::TlsStream<TcpStream>, IdentityError> {
        with_timeout(self.0.accept(stream)).await
    }

    /// Connects as a joining node. The server must present a reconciler certificate.
    pub async fn dial(trust: &Trust, address: SocketAddr) -> Result<client::TlsStream<TcpStream>, IdentityError> {
        let config = join_client_config(trust, ALPN)?;
        let stream = with_timeout(TcpStream::connect(address)).await?;
        let name = ServerName::IpAddress(address.ip().into());
        let stream = with_timeout(TlsConnector::from(config).connect(name, stream)).await?;
        match stream.get_ref().1.alpn_protocol() {
            Some(ALPN) => Ok(stream),
            _ => Err(tls(std::io::Error::other("the server did not negotiate the join protocol"))),
        }
    }
}

/// Presents the reconciler certificate, and renews it at half of its lifetime.
struct ReconcilerCertResolver {
    ca: MeshCa,
    node: NodeName,
    current: Mutex<Option<(Arc<CertifiedKey>, SystemTime)>>,
}

impl ReconcilerCertResolver {
    fn now(&self) -> Result<Arc<CertifiedKey>, IdentityError> {
        let mut current = self.current.lock();
        let trust = self.ca.trust();
        let fresh = |(certified, renew_at): &&(Arc<CertifiedKey>, SystemTime)| {
            // Too much time is left if the clock was ahead and has been corrected. Such a certificate is not valid yet.
            let left = renew_at.duration_since(SystemTime::now()).unwrap_or_default();
            let in_time = !left.is_zero() && left < NODE_LIFE / 2 + BACKDATED;
            in_time && certified.cert.first().is_some_and(|one| trust.is_current(one))
        };
        if let Some((certified, _)) = current.as_ref().filter(fresh) {
            return Ok(Arc::clone(certified));
        }
        let pair = new_key()?;
        let id = SpiffeId::reconciler(self.ca.mesh_id(), &self.node)?;
        let leaf = Leaf { id: &id, usages: vec![ExtendedKeyUsagePurpose::ServerAuth], life: NODE_LIFE, node_uid: None };
        let (certificate, not_after) = self.ca.authority().issue(leaf, &pair)?;
        let certified = Arc::new(CertifiedKey::new(vec![certificate], signing_key(&pair)?));
        *current = Some((Arc::clone(&certified), not_after.min(SystemTime::now() + NODE_LIFE / 2)));
        Ok(certified)
    }
}

impl fmt::Debug for ReconcilerCertResolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReconcilerCertResolver").field("node", &self.node).finish_non_exhaustive()
    }
}

impl ResolvesServerCert for ReconcilerCertResolver {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.now()
            .inspect_err(
                |error| meshgate_runtime::warn_throttled!(%error, "cannot issue the join server's certificate"),
            )
            .ok()
    }
}
