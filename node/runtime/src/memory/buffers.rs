//! How much a connection may buffer for a slow reader.
//!
//! Large buffers cost less CPU time for each byte, but a slow reader fills them. So the process changes to small ones
//! while many readers are slow. [`MemoryWatch`](super::MemoryWatch) decides that; without one, buffers stay large.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// The size of a read or write with small buffers.
pub const SMALL_CHUNK: usize = 16 * 1024;

/// The same for a relayed connection, whose bytes are also kept for resuming it, and in the journal.
const SMALL_RELAY_CHUNK: usize = 8 * 1024;

/// The flow-control window of a stream with small buffers.
pub const SMALL_WINDOW: u32 = 24 * 1024;

static ARE_SMALL: AtomicBool = AtomicBool::new(false);
static OPEN_STREAMS: AtomicUsize = AtomicUsize::new(0);
static WAITING_STREAMS: AtomicUsize = AtomicUsize::new(0);
/// More open streams than this are a burst.
static STREAM_LIMIT: AtomicUsize = AtomicUsize::new(usize::MAX);

/// Whether buffers are to be small now.
#[inline]
pub fn are_small() -> bool {
    ARE_SMALL.load(Ordering::Relaxed)
}

/// The size of the next read, given that with large buffers.
#[inline]
pub fn read_size(large: usize) -> usize {
    if are_small() { large.min(SMALL_CHUNK) } else { large }
}

/// The same for a relayed connection.
#[inline]
pub fn relay_read_size(large: usize) -> usize {
    if are_small() { large.min(SMALL_RELAY_CHUNK) } else { large }
}

/// The flow-control window to grant now, given that with large buffers.
#[inline]
pub fn window(large: u32) -> u32 {
    if are_small() { large.min(SMALL_WINDOW) } else { large }
}

/// Counts a tunnel stream until it is dropped.
///
/// A window cannot be taken back, and it shows in the samples of memory only once it is filled. So a burst of streams
/// makes buffers small at once.
#[derive(Debug)]
pub struct OpenStream(());

impl OpenStream {
    /// Call it before choosing the stream's window.
    pub fn count() -> Self {
        if OPEN_STREAMS.fetch_add(1, Ordering::Relaxed) >= STREAM_LIMIT.load(Ordering::Relaxed) && !are_small() {
            set_small(true);
        }
        OpenStream(())
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        OPEN_STREAMS.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Counts a stream that waits for its reader's flow control, which no socket shows, until it is dropped.
#[derive(Debug)]
pub struct WaitingStream(());

impl WaitingStream {
    /// Call it when the wait begins.
    pub fn count() -> Self {
        WAITING_STREAMS.fetch_add(1, Ordering::Relaxed);
        WaitingStream(())
    }
}

impl Drop for WaitingStream {
    fn drop(&mut self) {
        WAITING_STREAMS.fetch_sub(1, Ordering::Relaxed);
    }
}

pub(super) fn waiting_streams() -> usize {
    WAITING_STREAMS.load(Ordering::Relaxed)
}

pub(super) fn set_small(small: bool) {
    ARE_SMALL.store(small, Ordering::Relaxed);
}

pub(super) fn open_streams() -> usize {
    OPEN_STREAMS.load(Ordering::Relaxed)
}

pub(super) fn set_stream_limit(limit: usize) {
    STREAM_LIMIT.store(limit, Ordering::Relaxed);
}
