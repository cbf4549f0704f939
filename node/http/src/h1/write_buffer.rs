//! The write buffer of a connection. Small pieces are coalesced, and large ones are written without a copy.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use meshgate_runtime::memory::buffers;
use tokio::io::AsyncWrite;

/// Pieces up to this size are copied into the buffer, which is cheaper than another slice in the system call.
const COPIED: usize = 2 * 1024;

/// Buffered bytes at which no more frames are accepted.
const HIGH_WATER_MARK: usize = 16 * 1024;

/// Initial capacity of the buffer. Most heads fit.
const FIRST: usize = 1024;

/// Bytes to write, in order: coalesced bytes, at most one large piece, and the bytes coalesced after it.
#[derive(Debug, Default)]
pub(super) struct WriteBuffer {
    joined: Vec<u8>,
    written: usize,
    large: Bytes,
    behind: Vec<u8>,
    /// Written bytes may still be buffered in a lower layer (TLS).
    unflushed: bool,
    /// Total bytes written.
    pub(super) total: u64,
}

impl WriteBuffer {
    /// Returns the buffer to append small pieces to.
    pub(super) fn buffer(&mut self) -> &mut Vec<u8> {
        if !self.large.is_empty() {
            return &mut self.behind;
        }
        if self.joined.capacity() == 0 {
            self.joined = Vec::with_capacity(FIRST);
        }
        &mut self.joined
    }

    /// Appends bytes, without a copy if nothing else is waiting.
    pub(super) fn adopt(&mut self, bytes: Vec<u8>) {
        if self.is_written() {
            self.joined = bytes;
        } else {
            self.buffer().extend_from_slice(&bytes);
        }
    }

    /// Appends a piece of a body. Check [`WriteBuffer::has_room`] first.
    pub(super) fn data(&mut self, data: Bytes) {
        if data.len() <= COPIED || !self.large.is_empty() {
            self.buffer().extend_from_slice(&data);
        } else {
            self.large = data;
        }
    }

    /// Whether more may be appended. While buffers are small, a lower layer must first pass on what it holds.
    pub(super) fn has_room(&self) -> bool {
        self.large.is_empty() && self.joined.len() < HIGH_WATER_MARK && !(self.unflushed && buffers::are_small())
    }

    /// Returns whether everything has been written and flushed.
    pub(super) fn is_empty(&self) -> bool {
        self.is_written() && !self.unflushed
    }

    fn is_written(&self) -> bool {
        self.joined.is_empty() && self.large.is_empty()
    }

    /// Writes and flushes everything that is buffered.
    pub(super) fn poll_write<S>(&mut self, stream: &mut S, cx: &mut Context<'_>) -> Poll<io::Result<()>>
    where
        S: AsyncWrite + Unpin,
    {
        while !self.is_written() {
            let joined = self.joined.get(self.written..).unwrap_or_default();
            let stream = Pin::new(&mut *stream);
            let written = if self.large.is_empty() {
                ready!(stream.poll_write(cx, joined))?
            } else if joined.is_empty() && self.behind.is_empty() {
                ready!(stream.poll_write(cx, &self.large))?
            } else {
                let pieces = [IoSlice::new(joined), IoSlice::new(&self.large), IoSlice::new(&self.behind)];
                ready!(stream.poll_write_vectored(cx, &pieces))?
            };
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.unflushed = true;
            self.total += written as u64;
            self.advance(written);
        }
        if Pin::new(stream).poll_flush(cx)?.is_pending() {
            // A piece that has been written to its end still owns its memory.
            self.large = Bytes::new();
            return Poll::Pending;
        }
        self.unflushed = false;
        Poll::Ready(Ok(()))
    }

    fn advance(&mut self, written: usize) {
        let joined = written.min(self.joined.len() - self.written);
        let large = (written - joined).min(self.large.len());
        self.written += joined;
        self.large.advance(large);
        if self.written < self.joined.len() || !self.large.is_empty() {
            return;
        }
        // The bytes after the large piece move to the front.
        self.joined.clear();
        std::mem::swap(&mut self.joined, &mut self.behind);
        self.written = written - joined - large;
        if self.written == self.joined.len() {
            self.joined.clear();
            self.written = 0;
        }
    }

    /// Frees the buffers if they are empty.
    pub(super) fn release(&mut self) {
        if self.is_empty() {
            (self.joined, self.behind) = (Vec::new(), Vec::new());
        }
    }
}
