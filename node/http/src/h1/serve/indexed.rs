//! Serves a request that stays bytes.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use http::Response;
use http_body::Frame;

use super::{Server, Service};
use crate::h1::encode::{Encoder, ResponseContext};
use crate::h1::{BodyError, EncodedResponse, IndexBackoff, IndexedRequest, ServerBody, Socket};

/// The response to an [`IndexedRequest`].
#[derive(Debug)]
#[non_exhaustive]
pub enum Reply<B> {
    /// Neither message needed a map.
    Encoded(EncodedResponse),
    /// Any other response.
    Parsed(Box<Response<B>>),
}

impl IndexBackoff {
    /// Takes the request at the start of `input` as bytes, if the service allows that and it is worth trying.
    #[inline]
    pub(super) fn take_request(&self, input: &mut BytesMut, service: &impl Service) -> Option<Box<IndexedRequest>> {
        let connection = service.indexes_heads().filter(|_| !input.is_empty() && self.allows())?;
        // The request counts as a miss until its response is sent as bytes.
        self.record_miss();
        IndexedRequest::take(input, connection).map(Box::new)
    }
}

impl<S, V> Server<'_, S, V>
where
    S: Socket,
    V: Service,
{
    /// Like [`Server::send_response`].
    pub(super) async fn send_encoded(&mut self, response: EncodedResponse, wire: ResponseContext) -> io::Result<bool> {
        self.indexing.record_hit();
        let keep = wire.keep && self.stays_open();
        self.shared.lock().out.adopt(response.for_client(keep));
        self.write_body(NoBody, Encoder::none()).await?;
        if keep { Ok(true) } else { Box::pin(self.keep_or_close(false, !wire.keep)).await }
    }
}

/// The rest of a response that is in the write buffer as a whole.
struct NoBody;

impl http_body::Body for NoBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        Poll::Ready(None)
    }
}

impl ServerBody for NoBody {
    fn poll_upload(&mut self, _: &mut Context<'_>) {}
}
