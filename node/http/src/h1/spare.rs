//! Memory that each request needs for a moment, kept by the thread, so that none is allocated for each: buffers
//! that connections read into (one has any only while bytes are on their way), and maps of header fields.

use std::cell::RefCell;

use bytes::BytesMut;
use http::HeaderMap;

/// Bytes of a buffer.
pub(super) const SIZE: usize = 16 * 1024;

/// Buffers that a thread keeps.
const KEPT: usize = 64;

/// Fields that a kept map has room for, at least and at most.
const FIELDS: (usize, usize) = (24, 100);

thread_local! {
    static SPARE: RefCell<Vec<BytesMut>> = const { RefCell::new(Vec::new()) };
    static MAPS: RefCell<Vec<HeaderMap>> = const { RefCell::new(Vec::new()) };
}

/// A buffer with room for [`SIZE`] bytes.
pub(super) fn take() -> BytesMut {
    // Of one that was given back a moment ago, a part may still be on its way to a client.
    let spare = SPARE.with_borrow_mut(Vec::pop).and_then(|mut spare| spare.try_reclaim(SIZE).then_some(spare));
    spare.unwrap_or_else(|| BytesMut::with_capacity(SIZE))
}

/// Gives a buffer back, of which nothing is to be read any more.
pub(super) fn give(buffer: &mut BytesMut) {
    let mut buffer = std::mem::take(buffer);
    buffer.clear();
    SPARE.with_borrow_mut(|spare| {
        if buffer.capacity() > 0 && spare.len() < KEPT {
            spare.push(buffer);
        }
    });
}

/// An empty map of fields.
pub(super) fn headers() -> HeaderMap {
    MAPS.with_borrow_mut(Vec::pop).unwrap_or_else(|| HeaderMap::with_capacity(FIELDS.0))
}

/// Gives a map back whose fields nobody needs any more.
pub fn give_headers(mut headers: HeaderMap) {
    headers.clear();
    MAPS.with_borrow_mut(|maps| {
        if (FIELDS.0..=FIELDS.1).contains(&headers.capacity()) && maps.len() < KEPT {
            maps.push(headers);
        }
    });
}
