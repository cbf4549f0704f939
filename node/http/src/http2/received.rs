//! A body that comes over a stream.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::RecvStream;
use http::HeaderMap;
use http::header::CONTENT_LENGTH;
use http_body::{Body, Frame, SizeHint};
use tokio::sync::oneshot;

use super::BodyError;

/// A body that comes. The other side may send more as it is read. Every reset before its end is an error, also one
/// with NO_ERROR: what is cut off must not look whole.
#[derive(Debug)]
pub struct Received {
    stream: RecvStream,
    /// Bytes that are still to come, where that is known. The codec refuses more or fewer.
    left: Option<u64>,
    /// Of an answer: tells what still sends its request that it was read whole.
    pub(super) whole: Option<oneshot::Sender<()>>,
}

impl Received {
    /// The body behind a head with these fields.
    pub fn new(stream: RecvStream, headers: &HeaderMap) -> Self {
        let said = headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        Received { left: said.or_else(|| stream.is_end_stream().then_some(0)), stream, whole: None }
    }

    /// The next bytes; `None` behind the last ones.
    pub(super) fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, h2::Error>> {
        let Some(data) = ready!(self.stream.poll_data(cx)?) else { return Poll::Ready(Ok(None)) };
        // Fails only for a stream that is over, and needs no window any more.
        let _ = self.stream.flow_control().release_capacity(data.len());
        self.left = self.left.map(|left| left.saturating_sub(data.len() as u64));
        Poll::Ready(Ok(Some(data)))
    }
}

impl Drop for Received {
    /// A request goes on behind its whole answer, and ends with one that nobody wants any more.
    fn drop(&mut self) {
        if let Some(whole) = self.whole.take().filter(|_| self.left == Some(0) || self.stream.is_end_stream()) {
            // The request may be over already.
            let _ = whole.send(());
        }
    }
}

impl Body for Received {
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
