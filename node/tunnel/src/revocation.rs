//! Closes the connections of a node that is removed from the cluster, and recognizes that on the removed node.

use std::ops::Range;
use std::time::Duration;

use meshgate_identity::Trust;
use quinn::{Connection, ConnectionError, VarInt};
use rustls_pki_types::CertificateDer;

/// The close code for a peer whose identity is not accepted.
pub(crate) const CLOSE_REFUSED: VarInt = VarInt::from_u32(1);

/// The QUIC error codes that carry a TLS alert (RFC 9001 4.8).
const TLS_ALERTS: Range<u64> = 0x100..0x200;

/// How long a peer that has refused this node gets to do so again, before a new connection is used.
const REFUSAL_WAIT: Duration = Duration::from_secs(1);

/// The certificates that the peer presented.
pub(crate) fn peer_chain(connection: &Connection) -> Option<Vec<CertificateDer<'static>>> {
    connection.peer_identity()?.downcast().ok().map(|chain| *chain)
}

/// Waits until the peer's certificate is revoked, and then closes the connection with all its streams.
pub(crate) async fn close_when_revoked(connection: Connection, trust: Trust) {
    if let Some(leaf) = peer_chain(&connection).unwrap_or_default().first() {
        trust.removed().revocation(leaf).await;
    }
    connection.close(CLOSE_REFUSED, b"removed");
}

/// Whether the peer has closed a connection because of this node's certificate.
pub(crate) fn was_refused(connection: &Connection) -> bool {
    match connection.close_reason() {
        Some(ConnectionError::ApplicationClosed(close)) => close.error_code == CLOSE_REFUSED,
        Some(ConnectionError::ConnectionClosed(close)) => TLS_ALERTS.contains(&u64::from(close.error_code)),
        _ => false,
    }
}

/// Fails if the peer closes a new connection at once. In TLS 1.3 a client's handshake ends before the server has
/// verified its certificate, so a refused node would otherwise lose requests on each new connection.
pub(crate) async fn confirm_accepted(connection: &Connection) -> Result<(), String> {
    tokio::time::timeout(REFUSAL_WAIT, connection.closed()).await.map_or(Ok(()), |error| Err(error.to_string()))
}
