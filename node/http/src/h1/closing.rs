//! The signal that tells a listener's connections to close gracefully.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};

/// Tells connections to finish the requests in flight and start no new ones. Checking it takes no lock, because every
/// request on every thread does so.
#[derive(Debug, Default)]
pub struct Closing {
    closed: AtomicBool,
    token: CancellationToken,
}

impl Closing {
    /// Sets the signal permanently.
    pub fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.token.cancel();
    }

    /// Returns whether the signal is set.
    pub fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Resolves once the signal is set.
    pub fn closed(&self) -> WaitForCancellationFuture<'_> {
        self.token.cancelled()
    }

    /// Returns a token that is cancelled once the signal is set. Polling the token takes no lock that other connections share.
    pub fn child_token(&self) -> CancellationToken {
        self.token.child_token()
    }
}
