//! Sizes the flow-control windows of clients' HTTP/2 and HTTP/3 connections.
//!
//! A client can upload one stream window in each round trip, and the connection window is what the peer may have to
//! buffer. So connections start small, and those that upload get a larger window from a budget for the whole process.

use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

/// The connection window at the start.
pub(super) const CONNECTION_WINDOW: u32 = 1024 * 1024;

/// The connection window of an uploading client, while the budget lasts.
const LARGE_CONNECTION_WINDOW: u32 = 8 * 1024 * 1024;

/// The sum of all large connection windows.
const BUDGET: u32 = 256 * 1024 * 1024;

/// After it has grown, an HTTP/2 stream's window is this fraction of the connection's. It takes that many stalled
/// uploads to block the others.
const STREAMS_IN_WINDOW: u32 = 4;

/// The stream window of HTTP/3. It cannot change after the handshake, so only the connection window grows. It is below
/// [`CONNECTION_WINDOW`], so that one stalled upload does not block other requests.
pub(super) const HTTP3_STREAM_WINDOW: u32 = 896 * 1024;

/// An HTTP/2 client with a shorter round-trip time is fast enough with the initial windows, and keeps them. That leaves
/// the budget to distant clients, rather than to long-lived gRPC connections within the cluster.
pub(super) const DISTANT: Duration = Duration::from_millis(2);

static LARGE_WINDOWS: Semaphore = Semaphore::const_new((BUDGET / LARGE_CONNECTION_WINDOW) as usize);

/// The windows of a connection that uploads. Keep it until the connection ends, because a window that was announced
/// cannot be taken back.
pub(super) struct UploadWindows(Option<SemaphorePermit<'static>>);

impl UploadWindows {
    /// Takes a large window from the budget, if one is left.
    pub(super) fn take() -> Self {
        UploadWindows::from(&LARGE_WINDOWS)
    }

    fn from(budget: &'static Semaphore) -> Self {
        UploadWindows(budget.try_acquire().ok())
    }

    pub(super) fn connection(&self) -> u32 {
        if self.0.is_some() { LARGE_CONNECTION_WINDOW } else { CONNECTION_WINDOW }
    }

    /// The window of an HTTP/2 stream.
    pub(super) fn stream(&self) -> u32 {
        self.connection() / STREAMS_IN_WINDOW
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn beyond_the_budget_only_the_stream_window_grows() {
        static ONE: Semaphore = Semaphore::const_new(1);
        let (first, second) = (UploadWindows::from(&ONE), UploadWindows::from(&ONE));
        assert_eq!((first.stream(), first.connection()), (2 << 20, 8 << 20));
        assert_eq!((second.stream(), second.connection()), (256 << 10, CONNECTION_WINDOW));
        drop(first);
        assert_eq!(UploadWindows::from(&ONE).connection(), LARGE_CONNECTION_WINDOW);
    }
}
