//! Serves a request that stays bytes.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use http::header::CONNECTION;
use http::{HeaderValue, Response};
use http_body::Frame;

use super::{Server, Service};
use crate::h1::encode::{Encoder, ResponseContext};
use crate::h1::{BodyError, EncodedResponse, IndexedRequest, ServerBody, Socket};

/// The most requests that are parsed into a map before the next one is indexed again.
const MAX_SKIPPED: u8 = 31;

/// The response to an [`IndexedRequest`].
#[derive(Debug)]
#[non_exhaustive]
pub enum Reply<B> {
    /// Neither message needed a map.
    Encoded(EncodedResponse),
    /// Any other response.
    Parsed(Box<Response<B>>),
}

/// Stops indexing on a connection whose requests need a map anyway, so that they are not parsed twice.
#[derive(Default)]
pub(super) struct IndexBackoff {
    /// The requests to skip after the next miss.
    after_miss: u8,
    left: u8,
}

impl IndexBackoff {
    /// Takes the request at the start of `input` as bytes, if the service allows that and it is worth trying.
    #[inline]
    pub(super) fn take_request(&mut self, input: &mut BytesMut, service: &impl Service) -> Option<Box<IndexedRequest>> {
        let connection = service.indexes_heads().filter(|_| !input.is_empty() && self.allows())?;
        IndexedRequest::take(input, connection).map(Box::new)
    }

    /// Whether to index the next request. That counts as a miss until [`IndexBackoff::record_hit`].
    fn allows(&mut self) -> bool {
        if self.left > 0 {
            self.left -= 1;
            return false;
        }
        self.left = self.after_miss;
        self.after_miss = (2 * self.after_miss + 1).min(MAX_SKIPPED);
        true
    }

    fn record_hit(&mut self) {
        *self = IndexBackoff::default();
    }
}

impl<S, V> Server<'_, S, V>
where
    S: Socket,
    V: Service,
{
    /// Like [`Server::send_response`].
    pub(super) async fn send_encoded(
        &mut self,
        mut response: EncodedResponse,
        wire: ResponseContext,
    ) -> io::Result<bool> {
        self.indexing.record_hit();
        let keep = wire.keep && self.stays_open();
        response.add_date();
        if !keep {
            response.append(&CONNECTION, &HeaderValue::from_static("close"));
        }
        self.shared.lock().out.adopt(response.into_bytes());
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misses_in_a_row_make_indexing_rare_and_one_miss_does_not() {
        let mut backoff = IndexBackoff::default();
        let tried = Vec::from_iter((0..130).filter(|_| backoff.allows()));
        assert_eq!(tried, [0, 1, 3, 7, 15, 31, 63, 95, 127]);
        backoff.record_hit();
        assert!(backoff.allows() && backoff.allows());
    }
}
