//! Bounds the mirrored requests that one thread has in flight.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The most mirrored requests in flight on one thread.
const MAX_MIRRORS: usize = 256;

/// Counts the mirrored requests in flight on one thread.
#[derive(Debug, Default)]
pub(crate) struct Mirrors {
    count: Arc<AtomicUsize>,
    /// Buffered body bytes of mirrored requests. They have their own counter, so that a mirror never prevents the retry
    /// of a client's request. The limit on mirrors also bounds them.
    pub(crate) retained: Arc<AtomicUsize>,
}

/// Holds the slot of one mirrored request until it is dropped.
pub(crate) struct MirrorSlot(Arc<AtomicUsize>);

impl Mirrors {
    /// Takes a slot for one mirrored request, or returns `None` at the limit.
    pub(crate) fn try_acquire(&self) -> Option<MirrorSlot> {
        let taken = self.count.fetch_add(1, Ordering::Relaxed);
        let slot = MirrorSlot(Arc::clone(&self.count));
        (taken < MAX_MIRRORS).then_some(slot)
    }
}

impl Drop for MirrorSlot {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
