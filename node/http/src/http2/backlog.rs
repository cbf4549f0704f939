//! Keeps the data that waits for slow readers outside the codec.
//!
//! The codec needs about 256 bytes for each DATA frame, and the frame keeps a whole read buffer alive. Flow control counts
//! neither, so a window full of small messages would take fifty times its size.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use h2::RecvStream;
use parking_lot::Mutex;

/// A DATA frame with a shorter payload takes much more memory in the codec than flow control counts.
pub const SMALL_FRAME: usize = 1024;

/// Small frames are merged into chunks of at most this size.
const MERGED_CHUNK: usize = 8 * 1024;

/// The unread data of one connection's bodies. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Backlog(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    streams: Mutex<Vec<Weak<Mutex<BufferedStream>>>>,
    bytes: AtomicUsize,
}

impl Backlog {
    /// Takes all unread data out of the codec, and merges small frames. The data still counts against the flow-control
    /// windows. Returns the number of open bodies.
    pub fn collect(&self) -> usize {
        let mut streams = self.0.streams.lock();
        streams.retain(|stream| stream.upgrade().inspect(|stream| stream.lock().collect()).is_some());
        streams.len()
    }

    /// Returns the bytes that have been collected and are still unread.
    pub fn bytes(&self) -> usize {
        self.0.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn add(&self, stream: RecvStream) -> Arc<Mutex<BufferedStream>> {
        let buffered =
            BufferedStream { stream, chunks: VecDeque::new(), tail: Vec::new(), bytes: 0, backlog: self.clone() };
        let buffered = Arc::new(Mutex::new(buffered));
        let mut streams = self.0.streams.lock();
        if streams.len() == streams.capacity() {
            streams.retain(|stream| stream.strong_count() > 0);
            // The spare room keeps these passes rare.
            let open = streams.len();
            streams.reserve(open);
        }
        streams.push(Arc::downgrade(&buffered));
        buffered
    }
}

/// A stream with the data that has been collected from it.
#[derive(Debug)]
pub(super) struct BufferedStream {
    pub stream: RecvStream,
    chunks: VecDeque<Bytes>,
    /// The small frames that follow `chunks`.
    tail: Vec<u8>,
    /// The total length of `chunks` and `tail`.
    bytes: usize,
    backlog: Backlog,
}

impl BufferedStream {
    fn collect(&mut self) {
        // Polling a stream that has no data would replace its reader's waker.
        let unread = self.stream.flow_control().used_capacity();
        while self.bytes < unread {
            let polled = self.stream.poll_data(&mut Context::from_waker(Waker::noop()));
            let Poll::Ready(Some(Ok(data))) = polled else { return };
            self.push(&data);
        }
    }

    /// Copies a frame's payload, so that the codec's read buffer can be freed.
    fn push(&mut self, data: &[u8]) {
        self.bytes += data.len();
        self.backlog.0.bytes.fetch_add(data.len(), Ordering::Relaxed);
        let is_small = data.len() < SMALL_FRAME;
        if !self.tail.is_empty() && (!is_small || self.tail.len() + data.len() > MERGED_CHUNK) {
            self.chunks.push_back(std::mem::take(&mut self.tail).into_boxed_slice().into());
        }
        if is_small {
            self.tail.extend_from_slice(data);
        } else {
            self.chunks.push_back(Bytes::copy_from_slice(data));
        }
    }

    pub(super) fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
        if self.bytes == 0 {
            return self.stream.poll_data(cx);
        }
        let data = self.chunks.pop_front().unwrap_or_else(|| std::mem::take(&mut self.tail).into());
        self.bytes -= data.len();
        self.backlog.0.bytes.fetch_sub(data.len(), Ordering::Relaxed);
        Poll::Ready(Some(Ok(data)))
    }

    pub(super) fn is_end_stream(&self) -> bool {
        self.bytes == 0 && self.stream.is_end_stream()
    }
}

impl Drop for BufferedStream {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.backlog.0.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
            // The codec would keep this part of the connection's window until the sending half is dropped too.
            let _ = self.stream.flow_control().release_capacity(self.bytes);
        }
    }
}
