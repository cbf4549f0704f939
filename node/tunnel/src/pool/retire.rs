//! Tells the dialling side that a connection leads to a process that has been replaced.
//!
//! The signal is an empty unidirectional stream, which data connections have no other use for. The dialling side then
//! dials the successor and moves new streams there. A peer that does not know the signal keeps using the connection.

use std::sync::atomic::{AtomicBool, Ordering};

use meshgate_runtime::handover::Handover;
use quinn::Connection;

/// Sends the signal once this process is passive.
pub(crate) async fn announce(connection: Connection, handover: Handover) {
    handover.passive().await;
    if let Ok(mut stream) = connection.open_uni().await {
        // An error means that the connection has ended.
        let _ = stream.finish();
    }
}

/// Sets `retired` when the signal arrives. Returns then, or when the connection ends.
pub(crate) async fn listen(connection: &Connection, retired: &AtomicBool) {
    if connection.accept_uni().await.is_ok() {
        retired.store(true, Ordering::Relaxed);
    }
}
