//! Taps a request body: counts its bytes for telemetry, and copies them for mirrors.
//!
//! Each copy has a bounded queue and is read at its own pace. A copy that falls too far behind fails, so the client's
//! request never waits for it.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use meshgate_http::BodyError;
use meshgate_http::replay::FRAME_OVERHEAD;
use parking_lot::Mutex;

/// The number of bytes that a copy may fall behind.
pub(crate) const MAX_LAG: usize = 256 * 1024;

/// A body whose bytes are counted and copied as it is read.
pub(crate) struct TeeBody<B> {
    inner: B,
    copies: Vec<Writer>,
    count: Option<Arc<AtomicU64>>,
}

/// The writing side of a copy.
struct Writer(Arc<Mutex<State>>);

/// A copy of a body.
pub(crate) struct BodyCopy(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    queue: VecDeque<Bytes>,
    bytes: usize,
    end: Option<CopyEnd>,
    /// Bytes not yet read, if the body's length is known.
    left: Option<u64>,
    reader: Option<Waker>,
    reader_gone: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CopyEnd {
    /// The body is complete.
    Complete,
    /// The body failed or was dropped before its end.
    Broken,
    /// The reader was too slow.
    Lagged,
}

impl<B: Body> TeeBody<B> {
    /// Wraps `inner`. Each byte that is read is added to `count`.
    pub(crate) fn new(inner: B, count: Option<Arc<AtomicU64>>) -> Self {
        TeeBody { inner, copies: Vec::new(), count }
    }

    /// Adds a copy.
    pub(crate) fn copy(&mut self) -> BodyCopy {
        let left = self.inner.size_hint().exact();
        let state = Arc::new(Mutex::new(State { left, ..State::default() }));
        self.copies.push(Writer(Arc::clone(&state)));
        BodyCopy(state)
    }
}

impl BodyCopy {
    /// A copy of an empty body.
    pub(crate) fn empty() -> Self {
        BodyCopy(Arc::new(Mutex::new(State { end: Some(CopyEnd::Complete), left: Some(0), ..State::default() })))
    }

    /// Returns a function that reports whether the copy failed because it was read too slowly.
    pub(crate) fn lagged(&self) -> impl Fn() -> bool + Send + 'static + use<> {
        let state = Arc::clone(&self.0);
        move || state.lock().end == Some(CopyEnd::Lagged)
    }
}

impl Writer {
    /// Queues `data`. Returns false once the copy is no longer read.
    fn push(&self, data: &Bytes) -> bool {
        let mut state = self.0.lock();
        if state.reader_gone || state.end.is_some() {
            return false;
        }
        let cost = data.len() + FRAME_OVERHEAD;
        if state.bytes + cost > MAX_LAG {
            state.queue.clear();
            state.bytes = 0;
            state.finish(CopyEnd::Lagged);
            return false;
        }
        state.bytes += cost;
        state.queue.push_back(data.clone());
        state.wake();
        true
    }
}

impl State {
    fn finish(&mut self, end: CopyEnd) {
        self.end = self.end.or(Some(end));
        self.wake();
    }

    fn wake(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.0.lock().finish(CopyEnd::Broken);
    }
}

impl Drop for BodyCopy {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.reader_gone = true;
        state.queue.clear();
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for TeeBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let polled = Pin::new(&mut self.inner).poll_frame(cx);
        match &polled {
            Poll::Ready(Some(Ok(frame))) => {
                if let Some(data) = frame.data_ref() {
                    if let Some(count) = &self.count {
                        count.fetch_add(data.len() as u64, Ordering::Relaxed);
                    }
                    self.copies.retain(|copy| copy.push(data));
                }
                // Trailers are not copied: they could only affect the mirror's response, which is ignored.
                if frame.is_trailers() || self.inner.is_end_stream() {
                    self.copies.drain(..).for_each(|copy| copy.0.lock().finish(CopyEnd::Complete));
                }
            }
            Poll::Ready(None) => self.copies.drain(..).for_each(|copy| copy.0.lock().finish(CopyEnd::Complete)),
            Poll::Ready(Some(Err(_))) => self.copies.clear(),
            Poll::Pending => {}
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

impl Body for BodyCopy {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let mut state = self.0.lock();
        if let Some(data) = state.queue.pop_front() {
            state.bytes -= data.len() + FRAME_OVERHEAD;
            state.left = state.left.map(|left| left.saturating_sub(data.len() as u64));
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }
        match state.end {
            Some(CopyEnd::Complete) => Poll::Ready(None),
            Some(CopyEnd::Broken) => Poll::Ready(Some(Err("the mirrored request was aborted".into()))),
            Some(CopyEnd::Lagged) => {
                Poll::Ready(Some(Err("the mirror fell too far behind the original request".into())))
            }
            None => {
                state.reader = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        let state = self.0.lock();
        state.queue.is_empty() && state.end == Some(CopyEnd::Complete)
    }

    fn size_hint(&self) -> SizeHint {
        self.0.lock().left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use http_body_util::{BodyExt, StreamBody};

    use super::*;

    fn chunks(sizes: &[usize]) -> impl Body<Data = Bytes, Error = BodyError> + Unpin {
        let frames: Vec<Result<Frame<Bytes>, BodyError>> =
            sizes.iter().map(|size| Ok(Frame::data(Bytes::from(vec![b'x'; *size])))).collect();
        StreamBody::new(futures_util::stream::iter(frames))
    }

    #[tokio::test]
    async fn copies_get_what_the_first_reader_gets() {
        let count = Arc::new(AtomicU64::new(0));
        let mut watched = TeeBody::new(chunks(&[10, 20, 30]), Some(Arc::clone(&count)));
        let copies = [watched.copy(), watched.copy()];
        let abandoned = watched.copy();
        drop(abandoned);
        assert_eq!(watched.collect().await.unwrap().to_bytes().len(), 60);
        assert_eq!(count.load(Ordering::Relaxed), 60);
        for copy in copies {
            assert_eq!(copy.collect().await.unwrap().to_bytes().len(), 60);
        }
    }

    #[tokio::test]
    async fn a_copy_that_lags_is_lost_and_nobody_waits() {
        let mut watched = TeeBody::new(chunks(&[MAX_LAG - FRAME_OVERHEAD, 1, 1]), None);
        let copy = watched.copy();
        let lagged = copy.lagged();
        assert_eq!(watched.collect().await.unwrap().to_bytes().len(), MAX_LAG - FRAME_OVERHEAD + 2);
        assert!(copy.collect().await.is_err());
        assert!(lagged());
    }

    #[tokio::test]
    async fn a_copy_that_is_read_in_step_never_lags() {
        let mut watched = TeeBody::new(chunks(&[1; 2 * MAX_LAG / FRAME_OVERHEAD]), None);
        let mut copy = watched.copy();
        while watched.frame().await.is_some() {
            if !copy.is_end_stream() {
                copy.frame().await.unwrap().unwrap();
            }
        }
    }

    #[tokio::test]
    async fn a_body_that_is_not_read_to_its_end_is_no_whole_copy() {
        let mut watched = TeeBody::new(chunks(&[10, 20]), None);
        let mut copy = watched.copy();
        assert!(copy.frame().now_or_never().is_none());
        watched.frame().await.unwrap().unwrap();
        drop(watched);
        assert_eq!(copy.frame().await.unwrap().unwrap().into_data().unwrap().len(), 10);
        assert!(copy.frame().await.unwrap().is_err());
    }
}
