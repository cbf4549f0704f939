//! Bounds the mirrored requests that one thread has in flight.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Copies on their way at the same time on a thread.
const MAX_COPIES: usize = 256;

/// Copies on their way on a thread.
#[derive(Debug, Default)]
pub struct Mirrors {
    count: Arc<AtomicUsize>,
    /// Bytes of their bodies that are kept. Not those of requests: a copy must never be why a
    /// request can't be sent again. Bounded by the number of copies, too.
    pub(crate) retained: Arc<AtomicUsize>,
}

/// A place for one copy.
pub(crate) struct Place(Arc<AtomicUsize>);

impl Mirrors {
    /// Takes a slot for one mirrored request, or returns `None` at the limit.
    pub(crate) fn place(&self) -> Option<Place> {
        let taken = self.count.fetch_add(1, Ordering::Relaxed);
        let place = Place(Arc::clone(&self.count));
        (taken < MAX_COPIES).then_some(place)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
