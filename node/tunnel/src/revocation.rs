//! Closes the connections of a node that is removed from the cluster.

use meshgate_identity::Trust;
use quinn::{Connection, VarInt};
use rustls_pki_types::CertificateDer;

/// The close code for a peer whose identity is not accepted.
pub(crate) const CLOSE_REFUSED: VarInt = VarInt::from_u32(1);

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
