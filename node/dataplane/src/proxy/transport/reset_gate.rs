//! Makes the HTTP/2 codec write its queue before it reads a client's RST_STREAM.
//!
//! If a client's reset meets one of ours that is still queued, the codec forgets that it has reset the stream, and closes the
//! connection at the stream's next DATA frame. grpc-java sends such frames when a deadline expires on both sides at once.
//! The codec writes only when it has no input, so the input pauses at the reset.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::task::Poll;

use http::HeaderMap;
use http::header::USER_AGENT;

const CLOSED: u8 = 0;
const WAITING: u8 = 1;
const OPEN: u8 = 2;

/// Shared between a codec's input and the task that drives the codec.
#[derive(Clone, Default)]
pub(crate) struct ResetGate(Arc<AtomicU8>);

impl ResetGate {
    pub(super) fn is_open(&self) -> bool {
        self.0.load(Relaxed) == OPEN
    }

    /// Ready if the codec may read a reset. It registers no waker, because [`ResetGate::drive`] polls again.
    pub(super) fn poll_pass(&self) -> Poll<()> {
        if self.is_open() {
            return Poll::Ready(());
        }
        self.0.store(WAITING, Relaxed);
        Poll::Pending
    }

    /// Polls the codec, and again if it has paused at a reset. No stream's task can queue a frame in between.
    ///
    /// The input stays paused if `must_wait`. That is only for a full socket, which wakes the task when it takes data again.
    pub(crate) fn drive<T>(
        &self,
        mut poll_codec: impl FnMut() -> Poll<T>,
        must_wait: impl FnOnce() -> bool,
    ) -> Poll<T> {
        let mut polled = poll_codec();
        if polled.is_pending() && self.0.load(Relaxed) == WAITING && !must_wait() {
            self.0.store(OPEN, Relaxed);
            polled = poll_codec();
        }
        self.0.store(CLOSED, Relaxed);
        polled
    }
}

/// Returns whether a request is from a client that sends DATA after its RST_STREAM. Only such a client's resets wait for a full
/// socket, because that delays the cancellation of a download by up to the client's window.
pub(crate) fn sends_late_data(headers: &HeaderMap) -> bool {
    headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok()).is_some_and(|agent| agent.contains("grpc-java"))
}
