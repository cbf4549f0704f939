//! A body received on an HTTP/2 stream.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::RecvStream;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::BodyError;
use super::backlog::{Backlog, BufferedStream};
use crate::upload::UploadMeter;

/// An incoming body. Reading it releases flow-control capacity. Every reset before its end is an error, even one with
/// NO_ERROR, because a truncated body must not look complete.
#[derive(Debug)]
pub struct ReceivedBody {
    source: Source,
    /// Bytes still expected, if known. The codec rejects a body of any other length.
    left: Option<u64>,
    /// Whether the head has ended the stream. Asking the stream takes the lock of its connection.
    is_empty: bool,
    /// For a response: tells the task that uploads the request that the response was read completely.
    pub(super) whole: Option<oneshot::Sender<()>>,
    meter: UploadMeter,
}

#[derive(Debug)]
enum Source {
    Codec(RecvStream),
    Backlog(Arc<Mutex<BufferedStream>>),
}

impl Source {
    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
        match self {
            Source::Codec(stream) => stream.poll_data(cx),
            Source::Backlog(buffered) => buffered.lock().poll_data(cx),
        }
    }

    fn poll_trailers(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<HeaderMap>, BodyError>> {
        match self {
            Source::Codec(stream) => stream.poll_trailers(cx).map_err(Into::into),
            Source::Backlog(buffered) => buffered.lock().poll_trailers(cx),
        }
    }

    fn with_stream<T>(&mut self, action: impl FnOnce(&mut RecvStream) -> T) -> T {
        match self {
            Source::Codec(stream) => action(stream),
            Source::Backlog(buffered) => action(&mut buffered.lock().stream),
        }
    }
}

impl ReceivedBody {
    /// Creates the body that follows a head with these headers.
    pub fn new(stream: RecvStream, headers: &HeaderMap) -> Self {
        ReceivedBody::with_backlog(stream, headers, None)
    }

    /// Like [`ReceivedBody::new`], and lets the connection's backlog collect the data that is not read in time.
    pub fn with_backlog(stream: RecvStream, headers: &HeaderMap, backlog: Option<&Backlog>) -> Self {
        let declared = crate::declared_length(headers);
        let is_empty = stream.is_end_stream();
        let source = match backlog {
            Some(backlog) if !is_empty => Source::Backlog(backlog.add(stream)),
            _ => Source::Codec(stream),
        };
        let left = declared.or(is_empty.then_some(0));
        ReceivedBody { left, is_empty, source, whole: None, meter: UploadMeter::default() }
    }

    /// Makes a body with a backlog fail at trailers whose [`decoded_size`](super::decoded_size) exceeds `max_bytes`. The
    /// backlog frees them even if the body is not read. Call this before the first read.
    pub fn limit_trailers(&mut self, max_bytes: usize) {
        if let Source::Backlog(buffered) = &self.source {
            buffered.lock().limit_trailers(max_bytes);
        }
    }

    /// Counts what is read from now on.
    pub fn set_meter(&mut self, meter: UploadMeter) {
        self.meter = meter;
    }

    /// Polls the next data. Returns `None` after the last.
    pub(super) fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, h2::Error>> {
        let Some(data) = ready!(self.source.poll_data(cx)?) else { return Poll::Ready(Ok(None)) };
        // This fails only for a closed stream, which needs no more capacity.
        let _ = self.source.with_stream(|stream| stream.flow_control().release_capacity(data.len()));
        self.left = self.left.map(|left| left.saturating_sub(data.len() as u64));
        self.meter.count(data.len());
        Poll::Ready(Ok(Some(data)))
    }
}

impl Drop for ReceivedBody {
    /// The request's upload continues after a complete response, and is cancelled with an abandoned one.
    fn drop(&mut self) {
        if let Some(whole) = self.whole.take().filter(|_| self.left == Some(0) || self.is_end_stream()) {
            // The upload may have finished already.
            let _ = whole.send(());
        }
    }
}

impl Body for ReceivedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = match ready!(self.poll_data(cx))? {
            Some(data) => Some(Frame::data(data)),
            None => ready!(self.source.poll_trailers(cx))?.map(Frame::trailers),
        };
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        match &self.source {
            _ if self.is_empty => true,
            Source::Codec(stream) => stream.is_end_stream(),
            Source::Backlog(buffered) => buffered.lock().is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        self.left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
