//! Notices a request body that is large enough to be slowed down by flow control.

use std::sync::Arc;

use tokio::sync::Notify;

/// A body is large once this much of it has been read: half of HTTP/2's initial window.
const LARGE: usize = 32 * 1024;

/// Counts the bytes read of one body, and notifies its connection once when the body turns out to be large.
#[derive(Debug, Default)]
pub struct UploadMeter {
    read: usize,
    connection: Option<Arc<Notify>>,
}

impl UploadMeter {
    /// Creates a meter that notifies `connection`. The default notifies nobody.
    pub fn new(connection: &Arc<Notify>) -> Self {
        UploadMeter { read: 0, connection: Some(Arc::clone(connection)) }
    }

    /// Counts bytes that were read.
    pub fn count(&mut self, bytes: usize) {
        self.read = self.read.saturating_add(bytes);
        if let Some(connection) = self.connection.take_if(|_| self.read >= LARGE) {
            connection.notify_one();
        }
    }
}
