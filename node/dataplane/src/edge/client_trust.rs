//! Closes a connection when its listener no longer trusts the client's certificate.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use meshgate_http::h1::Closing;
use rustls_pki_types::{CertificateDer, UnixTime};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::tls::ClientVerifier;
use super::worker::Worker;
use crate::proxy::{ConnectionInfo, TrustAnchors};

/// The delay before a changed listener verifies its clients again. Connections survive a bundle or Secret that is
/// deleted and created again within this time.
const RECHECK_DELAY: Duration = Duration::from_secs(5);

/// How long the requests of a client that is no longer trusted may take to finish.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// A client certificate that a listener has verified.
pub(super) struct TrustedClient {
    chain: Vec<CertificateDer<'static>>,
    /// A later check may also pass for this time, so that an unrelated edit does not close a connection whose
    /// certificate or revocation list has expired.
    handshake_time: UnixTime,
    /// The CAs that last accepted the chain.
    anchors: Arc<TrustAnchors>,
    verifier_replaced: CancellationToken,
}

impl TrustedClient {
    /// Records a chain that `verifier` has just accepted.
    pub(super) fn new(verifier: &ClientVerifier, chain: &[CertificateDer<'static>]) -> Self {
        TrustedClient {
            chain: chain.to_vec(),
            handshake_time: UnixTime::now(),
            anchors: Arc::clone(verifier.anchors()),
            verifier_replaced: verifier.replaced(),
        }
    }

    /// Waits until the client is no longer trusted, and then drains its connection. The caller must drop the
    /// connection when this function returns.
    pub(super) async fn revoked(mut self, worker: &Worker, info: &ConnectionInfo, connection: &Closing) -> io::Error {
        loop {
            self.verifier_replaced.cancelled().await;
            sleep(RECHECK_DELAY).await;
            if !self.verify_again(worker, info) {
                break;
            }
        }
        let message = "closing a connection, because its listener no longer trusts the client's certificate";
        tracing::info!(client = %info.client, gateway = %info.gateway, "{message}");
        connection.close();
        sleep(DRAIN_TIMEOUT).await;
        io::Error::new(io::ErrorKind::PermissionDenied, message)
    }

    /// Returns whether the listener's current verifier accepts the chain, and watches that verifier from now on.
    fn verify_again(&mut self, worker: &Worker, info: &ConnectionInfo) -> bool {
        let name = info.sni.as_deref().unwrap_or_default();
        let config = worker.certificates.select_at(&worker.local.table(), &info.gateway, info.port, name).ok();
        let Some(verifier) = config.as_ref().and_then(|config| config.clients.as_ref()) else { return false };
        let is_trusted = verifier.trusts_all_of(&self.anchors)
            || [UnixTime::now(), self.handshake_time].into_iter().any(|time| verifier.accepts(&self.chain, time));
        self.anchors = Arc::clone(verifier.anchors());
        self.verifier_replaced = verifier.replaced();
        is_trusted
    }
}
