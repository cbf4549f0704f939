//! The rest of a stream as an HTTP body.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame};
use meshgate_http::BodyError;

use super::{FrameReader, StreamError};
use crate::InvalidResponse;

/// If `End` arrives with the last frame, the body ends without another poll.
pub(crate) struct FramedBody<T>(Option<(FrameReader, T)>);

impl<T> FramedBody<T> {
    /// `held` is dropped when the body ends or is dropped.
    pub(crate) fn new(reader: FrameReader, held: T) -> Self {
        FramedBody(Some((reader, held)))
    }
}

impl<T: Unpin> Body for FramedBody<T> {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Some((reader, _)) = &mut self.0 else { return Poll::Ready(None) };
        let frame = ready!(reader.poll_body(cx));
        if !matches!(frame, Ok(Some(_))) || reader.at_end() {
            self.0 = None;
        }
        let told = |error| match error {
            StreamError::Revoked(revoked) => BodyError::from(revoked),
            StreamError::UpstreamReset(code) => meshgate_http::reset_error(code),
            error @ StreamError::UpstreamBroke { heard: true } => InvalidResponse(error.into()).into(),
            error => error.into(),
        };
        Poll::Ready(frame.map_err(told).transpose())
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_none()
    }
}
