//! Chooses between a length and trailers for a message that goes on over HTTP/1, which cannot carry both.
//!
//! The choice is made before any trailer is seen. A message that keeps its length is watched, so that trailers which
//! follow it after all are counted and logged.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http::header::{CONTENT_LENGTH, TRAILER};
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use meshgate_core::snapshot::Key;
use meshgate_http::BodyError;
use tokio::time::timeout;

use super::Exchange;
use crate::proxy::state::context::ProxyContext;

/// How long a body is still read for trailers after its last byte was forwarded.
const TRAILER_WAIT: Duration = Duration::from_secs(1);

/// Which message of an exchange has the body.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Message {
    Request,
    Response,
}

impl Message {
    /// The label for the message, as seen from the client.
    fn direction(self) -> &'static str {
        if self == Message::Request { "sent" } else { "received" }
    }
}

/// Reports the trailers of one message as dropped.
pub(crate) struct TrailerLoss {
    context: Arc<ProxyContext>,
    route: Option<Key>,
    message: Message,
}

impl Exchange {
    pub(crate) fn trailer_loss(&self, message: Message) -> TrailerLoss {
        let route = self.rule.as_ref().map(|rule| rule.matched().route.clone());
        TrailerLoss { context: self.local.owned_context(), route, message }
    }
}

impl TrailerLoss {
    /// Reports the frame, if it holds trailers.
    pub(crate) fn report(&self, frame: &Frame<Bytes>) {
        let Some(name) = frame.trailers_ref().and_then(|trailers| trailers.keys().next()) else { return };
        let direction = self.message.direction();
        self.context.metrics.dropped_trailers(direction);
        meshgate_runtime::warn_throttled!(
            route = self.route.as_ref().map(tracing::field::display),
            direction,
            trailer = name.as_str(),
            "dropped trailers, because the message went on over HTTP/1 without chunks"
        );
    }

    /// Reads what follows the last byte of a body, for at most [`TRAILER_WAIT`].
    async fn watch(self, mut body: impl Body<Data = Bytes> + Unpin) {
        let reading = async {
            while let Some(frame) = body.frame().await.and_then(Result::ok) {
                self.report(&frame);
            }
        };
        if timeout(TRAILER_WAIT, reading).await.is_err() {
            let direction = self.message.direction();
            self.context.metrics.trailer_timeout(direction);
            meshgate_runtime::warn_throttled!(
                route = self.route.as_ref().map(tracing::field::display),
                direction,
                "a stream did not end within a second of its last byte, so any trailers that follow are dropped"
            );
        }
    }
}

/// Whether a head says that trailers follow its body.
pub(crate) fn announces_trailers(headers: &HeaderMap) -> bool {
    headers.contains_key(TRAILER)
}

/// Removes a message's length, so that it is sent in chunks and with its trailers.
pub(crate) fn in_chunks<B>(headers: &mut HeaderMap, body: B) -> meshgate_http::Body
where
    B: Body<Data = Bytes, Error = BodyError> + Send + 'static,
{
    headers.remove(CONTENT_LENGTH);
    // A stream has no size hint, from which the encoder would take the length again.
    StreamBody::new(BodyStream::new(body)).boxed_unsync()
}

/// Passes on a body of `length` bytes, and reports the trailers that its receiver does not get.
pub(crate) fn with_length<B>(body: B, length: u64, loss: TrailerLoss) -> meshgate_http::Body
where
    B: Body<Data = Bytes, Error = BodyError> + Send + Unpin + 'static,
{
    WatchedBody { rest: Some((body, loss)), left: length }.boxed_unsync()
}

struct WatchedBody<B: Body<Data = Bytes> + Send + Unpin + 'static> {
    /// `None` once the body has ended.
    rest: Option<(B, TrailerLoss)>,
    /// The bytes that are still to come.
    left: u64,
}

impl<B: Body<Data = Bytes> + Send + Unpin + 'static> Body for WatchedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let WatchedBody { rest, left } = &mut *self;
        let Some((body, loss)) = rest else { return Poll::Ready(None) };
        let polled = ready!(Pin::new(body).poll_frame(cx));
        match &polled {
            Some(Ok(frame)) if frame.is_data() => {
                *left = left.saturating_sub(frame.data_ref().map_or(0, Bytes::len) as u64);
                return Poll::Ready(polled);
            }
            // A request may be read ahead for the tunnel. A response is read this far only if it has lost its length
            // since, as by compression, and then its `ResponseBody` reports a drop.
            Some(Ok(frame)) if loss.message == Message::Request => loss.report(frame),
            _ => {}
        }
        *rest = None;
        Poll::Ready(polled)
    }

    fn is_end_stream(&self) -> bool {
        self.rest.as_ref().is_none_or(|(body, _)| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left)
    }
}

impl<B: Body<Data = Bytes> + Send + Unpin + 'static> Drop for WatchedBody<B> {
    /// Holding the last bytes back until the body's end would delay them for a sender that is slow to end its stream.
    fn drop(&mut self) {
        let is_undecided = self.left == 0 && !self.is_end_stream();
        let Some((body, loss)) = self.rest.take().filter(|_| is_undecided) else { return };
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        runtime.spawn(loss.watch(body));
    }
}
