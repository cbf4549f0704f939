//! A queue of bytes that takes and hands out large pieces without copying them.

use std::collections::VecDeque;

use bytes::{Buf as _, Bytes, BytesMut};

/// A piece of this size is kept as it is. A smaller one is copied, because it may be a part of a much larger buffer, such
/// as one packet of a batch, which it would keep alive.
const LARGE: usize = 10 * 1024;

#[derive(Debug, Default)]
pub(super) struct ByteQueue {
    pieces: VecDeque<Bytes>,
    /// The last bytes, while they are too few for a piece.
    tail: BytesMut,
    length: usize,
}

impl ByteQueue {
    pub(super) fn len(&self) -> usize {
        self.length
    }

    pub(super) fn is_empty(&self) -> bool {
        self.length == 0
    }

    pub(super) fn push_copy(&mut self, bytes: &[u8]) {
        if bytes.len() >= LARGE {
            return self.push(Bytes::copy_from_slice(bytes));
        }
        self.length += bytes.len();
        self.tail.extend_from_slice(bytes);
        if self.tail.len() >= LARGE {
            self.seal_tail();
        }
    }

    pub(super) fn push(&mut self, bytes: Bytes) {
        if bytes.len() < LARGE {
            return self.push_copy(&bytes);
        }
        self.seal_tail();
        self.length += bytes.len();
        self.pieces.push_back(bytes);
    }

    /// The copy has no spare capacity, so the queue's memory stays close to its length.
    fn seal_tail(&mut self) {
        if !self.tail.is_empty() {
            self.pieces.push_back(Bytes::copy_from_slice(&self.tail));
            self.tail.clear();
        }
    }

    /// Removes the first `count` bytes, or all.
    pub(super) fn advance(&mut self, count: usize) {
        self.take(count, |_| {});
    }

    /// Like [`ByteQueue::advance`], and shows `read` the removed bytes in their order.
    pub(super) fn take(&mut self, count: usize, mut read: impl FnMut(&[u8])) {
        let mut left = count.min(self.length);
        self.length -= left;
        while let Some(piece) = self.pieces.front_mut().filter(|_| left > 0) {
            let part = piece.get(..left).unwrap_or(piece);
            let length = part.len();
            read(part);
            left -= length;
            piece.advance(length);
            if piece.is_empty() {
                self.pieces.pop_front();
            }
        }
        read(self.tail.get(..left).unwrap_or_default());
        self.tail.advance(left);
    }

    /// The piece that holds the byte at `offset`, and the byte's index in it. Returns `None` for a byte of the tail.
    fn find(&self, offset: usize) -> Option<(&Bytes, usize)> {
        // A sender mostly asks for its latest bytes.
        let mut start = self.length - self.tail.len();
        let mut pieces = self.pieces.iter().rev();
        while offset < start {
            let piece = pieces.next()?;
            start -= piece.len();
            if start <= offset {
                return Some((piece, offset - start));
            }
        }
        None
    }

    /// At most `length` bytes from `offset` on. It is empty only if there are none.
    pub(super) fn slice(&self, offset: usize, length: usize) -> &[u8] {
        let rest = match self.find(offset) {
            Some((piece, index)) => piece.get(index..),
            None => self.tail.get(offset - (self.length - self.tail.len())..),
        };
        let rest = rest.unwrap_or_default();
        rest.get(..length).unwrap_or(rest)
    }

    /// Like [`ByteQueue::slice`], if the bytes can be shared.
    pub(super) fn share(&self, offset: usize, length: usize) -> Option<Bytes> {
        let (piece, index) = self.find(offset)?;
        Some(piece.slice(index..piece.len().min(index.saturating_add(length))))
    }

    pub(super) fn to_vec(&self) -> Vec<u8> {
        let mut all = Vec::with_capacity(self.length);
        self.pieces.iter().for_each(|piece| all.extend_from_slice(piece));
        all.extend_from_slice(&self.tail);
        all
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_holds_the_same_bytes_as_a_plain_queue(steps in vec((0..4_u8, prop_oneof![0..40_usize, 0..3 * LARGE]), 0..40)) {
            let (mut queue, mut plain, mut counter) = (ByteQueue::default(), Vec::new(), (0..251_u8).cycle());
            for (step, size) in steps {
                let bytes = Vec::from_iter(counter.by_ref().take(if step < 2 { size } else { 0 }));
                plain.extend_from_slice(&bytes);
                match step {
                    0 => queue.push_copy(&bytes),
                    1 => queue.push(bytes.into()),
                    2 => {
                        let mut taken = Vec::new();
                        queue.take(size, |part| taken.extend_from_slice(part));
                        prop_assert!(plain.drain(..size.min(plain.len())).eq(taken));
                    }
                    _ if size < plain.len() => {
                        let slice = queue.slice(size, LARGE);
                        prop_assert!((1..=LARGE).contains(&slice.len()) && plain[size..].starts_with(slice));
                        prop_assert!(queue.share(size, LARGE).is_none_or(|shared| shared == slice));
                    }
                    _ => {}
                }
                prop_assert!(queue.len() == plain.len() && queue.to_vec() == plain);
            }
        }
    }

    #[test]
    fn only_a_large_piece_keeps_its_buffer() {
        let (mut queue, buffer) = (ByteQueue::default(), Bytes::from(vec![7; 4 * LARGE]));
        queue.push(buffer.slice(..LARGE - 1));
        assert!(buffer.is_unique());
        queue.push(buffer.slice(..LARGE));
        assert_eq!(queue.share(LARGE - 1, LARGE).map(|shared| shared.as_ptr()), Some(buffer.as_ptr()));
    }
}
