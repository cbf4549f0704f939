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
use http::HeaderMap;
use parking_lot::Mutex;

use super::decoded_size;
use crate::{BodyError, BodyFailure};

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
        let buffered = BufferedStream {
            stream,
            chunks: VecDeque::new(),
            tail: Vec::new(),
            bytes: 0,
            trailers: None,
            backlog: self.clone(),
        };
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
    trailers: Option<Box<LimitedTrailers>>,
    backlog: Backlog,
}

/// The state of a stream whose trailers have a size limit.
#[derive(Debug)]
struct LimitedTrailers {
    max_bytes: usize,
    /// Only polling reveals trailers, and it replaces the waker in the codec. So collecting polls with the reader's.
    reader: Waker,
    collected: Option<Result<HeaderMap, BodyError>>,
}

impl LimitedTrailers {
    fn check(&self, trailers: HeaderMap) -> Result<HeaderMap, BodyError> {
        if decoded_size(&trailers) <= self.max_bytes { Ok(trailers) } else { Err(BodyFailure::TrailersTooLarge.into()) }
    }
}

impl BufferedStream {
    pub(super) fn limit_trailers(&mut self, max_bytes: usize) {
        self.trailers = Some(Box::new(LimitedTrailers { max_bytes, reader: Waker::noop().clone(), collected: None }));
    }

    fn collect_with_trailers(&mut self, limited: &mut LimitedTrailers) {
        let cx = &mut Context::from_waker(&limited.reader);
        while let Poll::Ready(Some(Ok(data))) = self.stream.poll_data(cx) {
            self.push(&data);
        }
        if let Poll::Ready(Ok(Some(trailers))) = self.stream.poll_trailers(cx) {
            limited.collected = Some(limited.check(trailers));
        }
    }

    fn collect(&mut self) {
        if let Some(mut limited) = self.trailers.take() {
            self.collect_with_trailers(&mut limited);
            self.trailers = Some(limited);
            return;
        }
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
            if let Some(limited) = &mut self.trailers {
                limited.reader.clone_from(cx.waker());
            }
            return self.stream.poll_data(cx);
        }
        let data = self.chunks.pop_front().unwrap_or_else(|| std::mem::take(&mut self.tail).into());
        self.bytes -= data.len();
        self.backlog.0.bytes.fetch_sub(data.len(), Ordering::Relaxed);
        Poll::Ready(Some(Ok(data)))
    }

    pub(super) fn poll_trailers(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<HeaderMap>, BodyError>> {
        let Some(limited) = &mut self.trailers else { return self.stream.poll_trailers(cx).map_err(Into::into) };
        if let Some(collected) = limited.collected.take() {
            return Poll::Ready(collected.map(Some));
        }
        self.stream.poll_trailers(cx).map(|polled| polled?.map(|trailers| limited.check(trailers)).transpose())
    }

    pub(super) fn is_end_stream(&self) -> bool {
        self.bytes == 0
            && self.trailers.as_ref().is_none_or(|limited| limited.collected.is_none())
            && self.stream.is_end_stream()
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
