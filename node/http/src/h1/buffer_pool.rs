//! A per-thread pool of read buffers, so that a request need not allocate one. A connection holds a buffer only while
//! it has unprocessed input.

use std::cell::RefCell;

use bytes::BytesMut;

/// Capacity of a buffer.
pub(super) const SIZE: usize = 16 * 1024;

/// Maximum buffers pooled per thread.
const MAX_POOLED: usize = 64;

thread_local! {
    static POOL: RefCell<Vec<BytesMut>> = const { RefCell::new(Vec::new()) };
}

/// Returns a buffer with capacity for [`SIZE`] bytes.
#[inline]
pub(super) fn take() -> BytesMut {
    // A recently returned buffer may still share its memory with data that is being written to a client.
    let pooled = POOL.with_borrow_mut(Vec::pop).and_then(|mut buffer| buffer.try_reclaim(SIZE).then_some(buffer));
    pooled.unwrap_or_else(|| BytesMut::with_capacity(SIZE))
}

/// Moves a buffer into the pool, discarding its contents.
#[inline]
pub(super) fn give(buffer: &mut BytesMut) {
    let mut buffer = std::mem::take(buffer);
    buffer.clear();
    POOL.with_borrow_mut(|pool| {
        if buffer.capacity() > 0 && pool.len() < MAX_POOLED {
            pool.push(buffer);
        }
    });
}
