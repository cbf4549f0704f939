//! Notices that a connection's uploads have stalled. The codec reveals neither its queue nor the receiver's windows, but
//! it drops each chunk that it has written.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;

/// A chunk that has waited for this long has stalled.
const STALLED_AFTER: Duration = Duration::from_millis(100);

/// The times since which a connection's chunks have waited to be written, oldest first. Each chunk holds a reference.
#[derive(Debug, Default)]
pub(super) struct UnsentChunks(Arc<Mutex<VecDeque<Instant>>>);

impl UnsentChunks {
    /// Counts a chunk as unsent until it is dropped.
    pub(super) fn track(&self, data: Bytes) -> Bytes {
        let mut times = self.0.lock();
        let since = Instant::now();
        times.push_back(since);
        Bytes::from_owner(Chunk { data, since, times: Arc::clone(&self.0) })
    }

    #[inline]
    pub(super) fn is_stalled(&self) -> bool {
        Arc::strong_count(&self.0) > 1 && self.0.lock().front().is_some_and(|since| since.elapsed() >= STALLED_AFTER)
    }
}

struct Chunk {
    data: Bytes,
    since: Instant,
    times: Arc<Mutex<VecDeque<Instant>>>,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        let mut times = self.times.lock();
        if let Ok(index) = times.binary_search(&self.since) {
            times.remove(index);
        }
    }
}
