//! Request and response bodies of pooled connections.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use meshgate_core::sanitize::{Inspection, request_trailers};
use meshgate_http::http2::{ReceivedBody, Stream};
use meshgate_http::relay::{PodStream, Spliced};
use meshgate_http::replay::AttemptBody;
use meshgate_http::{BodyError, h1};
use tokio::net::TcpStream;

use super::departure::{Departure, poll_lost};
use super::{H1, Pool, PoolKey};
use crate::proxy::transport::sanitize_trailers;

/// A request's body.
pub enum RequestBody {
    /// No body.
    Empty,
    /// A body that can be replayed for a retry.
    Attempt(AttemptBody),
    /// A body from another peer that is sent only once.
    Other(meshgate_http::Body),
}

impl From<AttemptBody> for RequestBody {
    fn from(attempt: AttemptBody) -> Self {
        if attempt.is_empty() { RequestBody::Empty } else { RequestBody::Attempt(attempt) }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match &mut *self {
            RequestBody::Empty => Poll::Ready(None),
            RequestBody::Attempt(body) => Pin::new(body).poll_frame(cx),
            RequestBody::Other(body) => sanitize_trailers(Pin::new(body).poll_frame(cx), |fields| {
                request_trailers(fields, Inspection::Everything);
            }),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            RequestBody::Empty => true,
            RequestBody::Attempt(body) => body.is_end_stream(),
            RequestBody::Other(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            RequestBody::Empty => SizeHint::with_exact(0),
            RequestBody::Attempt(body) => body.size_hint(),
            RequestBody::Other(body) => body.size_hint(),
        }
    }
}

/// A response body that holds its connection. At the end of the body, a reusable HTTP/1 connection returns to its pool.
/// If the body is dropped earlier, the connection is closed.
pub struct PooledBody(Inner);

enum Inner {
    /// The whole body arrived with the head, and the connection is already back in the pool.
    Whole(Bytes),
    H1(Box<H1Body>),
    H2 {
        incoming: ReceivedBody,
        stream: Option<Stream>,
    },
}

/// A body that is still being read from an HTTP/1 connection.
struct H1Body {
    incoming: h1::Incoming<PodStream, RequestBody>,
    departure: Option<Box<Departure>>,
    pool: Pool,
    key: Option<PoolKey>,
}

impl H1Body {
    /// Returns the connection to the pool if it can be reused.
    fn release(&mut self) {
        if let Some(http) = self.incoming.into_idle() {
            self.pool.checkin(self.key, Box::new(H1 { http, departure: self.departure.take() }));
        }
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match Pin::new(&mut self.incoming).poll_frame(cx) {
            Poll::Pending => poll_lost(&mut self.departure, cx).map(|error| Some(Err(error.into()))),
            ready @ Poll::Ready(_) => ready,
        }
    }
}

impl PooledBody {
    pub(super) fn h1(
        incoming: h1::Incoming<PodStream, RequestBody>,
        departure: Option<Box<Departure>>,
        pool: Pool,
        key: Option<PoolKey>,
    ) -> Self {
        PooledBody(Inner::H1(Box::new(H1Body { incoming, departure, pool, key })))
    }

    pub(super) fn whole(bytes: Bytes) -> Self {
        PooledBody(Inner::Whole(bytes))
    }

    pub(super) fn h2(incoming: ReceivedBody, stream: Stream) -> Self {
        let mut body = PooledBody(Inner::H2 { incoming, stream: Some(stream) });
        if body.is_end_stream() {
            body.release();
        }
        body
    }

    /// An empty body without a connection.
    pub(crate) fn none() -> Self {
        PooledBody::whole(Bytes::new())
    }

    fn release(&mut self) {
        match &mut self.0 {
            Inner::H1(body) => body.release(),
            Inner::H2 { stream, .. } => *stream = None,
            Inner::Whole(_) => {}
        }
    }

    /// Continues to send the request body while the response body is not being polled. A pod may respond before it has
    /// read the whole request.
    pub fn poll_upload(&mut self, cx: &mut Context<'_>) {
        if let Inner::H1(body) = &mut self.0 {
            body.incoming.poll_upload(cx);
        }
    }

    /// Implements [`h1::ServerBody::splice`].
    pub(crate) fn splice(&mut self, client: &TcpStream, cx: &mut Context<'_>) -> Result<Option<Spliced>, BodyError> {
        match &mut self.0 {
            Inner::H1(body) => body.incoming.splice(client, cx),
            Inner::Whole(_) | Inner::H2 { .. } => Ok(None),
        }
    }
}

impl Body for PooledBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let polled = match &mut self.0 {
            Inner::Whole(bytes) if bytes.is_empty() => Poll::Ready(None),
            Inner::Whole(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            Inner::H1(body) => body.poll_frame(cx),
            Inner::H2 { incoming, .. } => Pin::new(incoming).poll_frame(cx),
        };
        match &polled {
            Poll::Ready(None | Some(Err(_))) => self.release(),
            Poll::Ready(Some(Ok(_))) if self.is_end_stream() => self.release(),
            _ => {}
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Inner::Whole(bytes) => bytes.is_empty(),
            Inner::H1(body) => body.incoming.is_end_stream(),
            Inner::H2 { incoming, .. } => incoming.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Inner::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Inner::H1(body) => body.incoming.size_hint(),
            Inner::H2 { incoming, .. } => incoming.size_hint(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicUsize;

    use http::{HeaderMap, HeaderValue};
    use http_body_util::{BodyExt, StreamBody};

    use super::*;
    use meshgate_http::replay::Replay;

    fn with_trailers() -> meshgate_http::Body {
        let mut trailers = HeaderMap::new();
        for name in ["x-sum", "authorization", "x-forwarded-for", "content-length"] {
            trailers.insert(name, HeaderValue::from_static("7"));
        }
        let frames = [Ok(Frame::data(Bytes::from_static(b"body"))), Ok::<_, BodyError>(Frame::trailers(trailers))];
        StreamBody::new(futures_util::stream::iter(frames)).boxed_unsync()
    }

    #[tokio::test]
    async fn trailers_bring_a_pod_nothing_that_belongs_in_a_head() {
        let replay = Replay::new(with_trailers(), &Arc::new(AtomicUsize::new(0)));
        for body in [RequestBody::Attempt(replay.attempt().unwrap()), RequestBody::Other(with_trailers())] {
            let collected = body.collect().await.unwrap();
            let names: Vec<_> = collected.trailers().unwrap().keys().collect();
            assert_eq!(names, ["x-sum"]);
        }
    }
}
