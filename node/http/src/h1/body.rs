//! The request and response bodies of the HTTP/1 server.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use parking_lot::Mutex;
use tokio::net::TcpStream;

use super::BodyError;
use crate::relay::Spliced;

/// A response body that the server can write.
pub trait ServerBody: http_body::Body<Data = Bytes, Error = BodyError> + Unpin {
    /// Continues sending the request to the backend if the response began before the request ended. The server calls
    /// this while the client is not reading and the body is therefore not polled.
    fn poll_upload(&mut self, cx: &mut Context<'_>);

    /// Ready if the response must end although its client is not reading. The body must not be polled afterwards.
    fn poll_aborted(&mut self, _cx: &mut Context<'_>) -> Poll<BodyError> {
        Poll::Pending
    }

    /// Records that the server ends the response because its client has stopped reading.
    fn record_stall(&mut self) {}

    /// Moves the next bytes to the client's socket inside the kernel, but never the last one, so that every body ends
    /// with a frame. Returns `None` if the body must be polled instead.
    ///
    /// # Errors
    /// The body failed.
    fn splice(&mut self, _client: &TcpStream, _cx: &mut Context<'_>) -> Result<Option<Spliced>, BodyError> {
        Ok(None)
    }
}

/// A connection that a request's body is read from.
pub(super) trait Source: Send + Sync {
    /// Polls the next frame of the body of the given request.
    fn poll_frame(&self, request_number: u64, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>>;

    /// Returns the bounds on the remaining length.
    fn size_hint(&self, request_number: u64) -> SizeHint;

    /// Records that nobody will read the rest of the body.
    fn abandon(&self, request_number: u64);

    /// Returns whether the body has been read to its end.
    fn is_end(&self, request_number: u64) -> bool;
}

/// The unread bytes of a body that is in memory.
struct Whole(Mutex<Bytes>);

impl Source for Whole {
    fn poll_frame(&self, _: u64, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let bytes = std::mem::take(&mut *self.0.lock());
        Poll::Ready((!bytes.is_empty()).then(|| Ok(Frame::data(bytes))))
    }

    fn size_hint(&self, _: u64) -> SizeHint {
        SizeHint::with_exact(self.0.lock().len() as u64)
    }

    fn abandon(&self, _: u64) {}

    fn is_end(&self, _: u64) -> bool {
        self.0.lock().is_empty()
    }
}

/// The body of a client's request. It reads from the connection only when polled, and a client that waits for `100
/// Continue` gets it then.
pub struct Body(Option<(Arc<dyn Source>, u64)>);

impl Body {
    /// Returns an empty body.
    pub fn empty() -> Self {
        Body(None)
    }

    /// A body that has been read completely.
    pub(super) fn whole(bytes: Bytes) -> Self {
        if bytes.is_empty() { Body::empty() } else { Body::of(Arc::new(Whole(Mutex::new(bytes))), 0) }
    }

    pub(super) fn of(source: Arc<dyn Source>, request_number: u64) -> Self {
        Body(Some((source, request_number)))
    }
}

impl Drop for Body {
    fn drop(&mut self) {
        if let Some((source, request_number)) = &self.0 {
            source.abandon(*request_number);
        }
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match &self.0 {
            Some((source, request_number)) => source.poll_frame(*request_number, cx),
            None => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|(source, request_number)| source.is_end(*request_number))
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or(SizeHint::with_exact(0), |(source, request_number)| source.size_hint(*request_number))
    }
}

impl std::fmt::Debug for Body {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Body").field("empty", &self.0.is_none()).finish_non_exhaustive()
    }
}
