//! Makes the HTTP/2 codec write its queue before it reads a client's RST_STREAM.
//!
//! If a client's reset meets one of ours that is still queued, the codec forgets that it has reset the stream, and closes the
//! connection at the stream's next DATA frame. grpc-java sends such frames when a deadline expires on both sides at once.
//! The codec writes only when it has no input, so the input pauses at the reset.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::task::Poll;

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

    /// Ready if the codec may read a reset. It registers no waker, because [`ResetGate::drive`] polls again at once.
    pub(super) fn poll_pass(&self) -> Poll<()> {
        if self.is_open() {
            return Poll::Ready(());
        }
        self.0.store(WAITING, Relaxed);
        Poll::Pending
    }

    /// Polls the codec, and again if it has paused at a reset. No stream's task can queue a frame in between.
    pub(crate) fn drive<T>(&self, mut poll_codec: impl FnMut() -> Poll<T>) -> Poll<T> {
        let mut polled = poll_codec();
        if polled.is_pending() && self.0.load(Relaxed) == WAITING {
            self.0.store(OPEN, Relaxed);
            polled = poll_codec();
        }
        self.0.store(CLOSED, Relaxed);
        polled
    }
}
