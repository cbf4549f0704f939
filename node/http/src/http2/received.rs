//! A body received on an HTTP/2 stream.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::RecvStream;
use http::HeaderMap;
use http::header::CONTENT_LENGTH;
use http_body::{Body, Frame, SizeHint};
use tokio::sync::oneshot;

use super::BodyError;
use crate::upload::UploadMeter;

/// Smaller DATA frames do not make the windows grow. Each buffered frame takes about 256 bytes, so a large window full
/// of them would exceed the codec's memory limit, which ends the connection.
const MIN_METERED_FRAME: usize = 64;

/// An incoming body. Reading it releases flow-control capacity. Every reset before its end is an error, even one with
/// NO_ERROR, because a truncated body must not look complete.
#[derive(Debug)]
pub struct ReceivedBody {
    stream: RecvStream,
    /// Bytes still expected, if known. The codec rejects a body of any other length.
    left: Option<u64>,
    /// For a response: tells the task that uploads the request that the response was read completely.
    pub(super) whole: Option<oneshot::Sender<()>>,
    meter: UploadMeter,
}

impl ReceivedBody {
    /// Creates the body that follows a head with these headers.
    pub fn new(stream: RecvStream, headers: &HeaderMap) -> Self {
        let said = headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        let left = said.or_else(|| stream.is_end_stream().then_some(0));
        ReceivedBody { left, stream, whole: None, meter: UploadMeter::default() }
    }

    /// Counts what is read from now on.
    pub fn set_meter(&mut self, meter: UploadMeter) {
        self.meter = meter;
    }

    /// Polls the next data. Returns `None` after the last.
    pub(super) fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, h2::Error>> {
        let Some(data) = ready!(self.stream.poll_data(cx)?) else { return Poll::Ready(Ok(None)) };
        // This fails only for a closed stream, which needs no more capacity.
        let _ = self.stream.flow_control().release_capacity(data.len());
        self.left = self.left.map(|left| left.saturating_sub(data.len() as u64));
        if data.len() >= MIN_METERED_FRAME {
            self.meter.count(data.len());
        }
        Poll::Ready(Ok(Some(data)))
    }
}

impl Drop for ReceivedBody {
    /// The request's upload continues after a complete response, and is cancelled with an abandoned one.
    fn drop(&mut self) {
        if let Some(whole) = self.whole.take().filter(|_| self.left == Some(0) || self.stream.is_end_stream()) {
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
            None => ready!(self.stream.poll_trailers(cx))?.map(Frame::trailers),
        };
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.stream.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
