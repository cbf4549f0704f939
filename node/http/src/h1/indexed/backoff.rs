//! Stops indexing on a connection whose requests need a map anyway, so that their heads are not read twice.

use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;

/// The most requests that are skipped before the next one is indexed again.
const MAX_SKIPPED: u8 = 31;

/// Decides which requests of a connection are worth indexing. A race between two requests only changes which are.
#[derive(Debug, Default)]
pub struct IndexBackoff {
    /// The requests to skip after the next miss.
    after_miss: AtomicU8,
    left: AtomicU8,
}

impl IndexBackoff {
    /// Whether to index the next request.
    #[inline]
    pub fn allows(&self) -> bool {
        let left = self.left.load(Relaxed);
        self.left.store(left.saturating_sub(1), Relaxed);
        left == 0
    }

    /// Records that an allowed request or its response has needed a map.
    pub fn record_miss(&self) {
        let skipped = self.after_miss.load(Relaxed);
        self.left.store(skipped, Relaxed);
        self.after_miss.store((2 * skipped + 1).min(MAX_SKIPPED), Relaxed);
    }

    /// Records that a request and its response have stayed bytes.
    #[inline]
    pub fn record_hit(&self) {
        self.left.store(0, Relaxed);
        self.after_miss.store(0, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misses_in_a_row_make_indexing_rare_and_one_miss_does_not() {
        let backoff = IndexBackoff::default();
        let tried = Vec::from_iter((0..130).filter(|_| backoff.allows()).inspect(|_| backoff.record_miss()));
        assert_eq!(tried, [0, 1, 3, 7, 15, 31, 63, 95, 127]);
        backoff.record_hit();
        backoff.record_miss();
        assert!(backoff.allows());
    }
}
