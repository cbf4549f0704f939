//! A client's request body, for every HTTP version.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use meshgate_http::{BodyError, h1, http2};

use super::grpc::Decoded;

/// The body of a client's request.
#[derive(Debug)]
pub enum ClientBody {
    /// An HTTP/1 body.
    H1(h1::Body),
    /// An HTTP/2 body.
    H2(http2::ReceivedBody),
    /// Any other body, such as an HTTP/3 one.
    Other(meshgate_http::Body),
    /// A base64-encoded gRPC-Web body, decoded as it is read.
    Text(Box<Decoded>),
}

impl Body for ClientBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match &mut *self {
            ClientBody::H1(body) => Pin::new(body).poll_frame(cx),
            ClientBody::H2(body) => Pin::new(body).poll_frame(cx),
            ClientBody::Other(body) => Pin::new(body).poll_frame(cx),
            ClientBody::Text(body) => body.poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            ClientBody::H1(body) => body.is_end_stream(),
            ClientBody::H2(body) => body.is_end_stream(),
            ClientBody::Other(body) => body.is_end_stream(),
            ClientBody::Text(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            ClientBody::H1(body) => body.size_hint(),
            ClientBody::H2(body) => body.size_hint(),
            ClientBody::Other(body) => body.size_hint(),
            ClientBody::Text(_) => SizeHint::default(),
        }
    }
}
