//! Gives a request body of unknown length a `Content-Length`, as nginx's `proxy_request_buffering` does. CGI and many
//! WSGI servers read such a body as empty otherwise. A body with a length is streamed.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use http::Version;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, EXPECT, TRAILER, TRANSFER_ENCODING};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use meshgate_core::snapshot::AppProtocol;
use meshgate_http::{BodyError, BodyFailure, h1};
use meshgate_runtime::spool::Spool;
use tokio::time::timeout;

use crate::proxy::exchange::Exchange;
use crate::proxy::exchange::client_body::ClientBody;
use crate::proxy::exchange::framing::{self, Message, TrailerLoss};
use crate::proxy::filter::{FilteredRequest, Routed};
use crate::proxy::local_reply::{self, LocalReply};

/// A longer body goes on without a length.
const MAX_BUFFERED_BYTES: u64 = 1024 * 1024 * 1024;

/// How long the client may pause, unless the class sets that.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(60);

/// Buffers the body of a request to a pod that speaks `app` if that is needed, and returns whether it was.
pub(super) async fn apply(
    request: &mut FilteredRequest<'_>,
    exchange: &mut Exchange,
    app: AppProtocol,
) -> Result<bool, LocalReply> {
    let body = request.take_body();
    if body.is_end_stream() || app != AppProtocol::Http1 {
        request.put_body(body);
        return Ok(false);
    }
    let buffers = request.routed.matched.action.buffers_requests(request.routed.gateway_plan);
    let is_needed = buffers && lacks_length(request);
    // Over HTTP/1.1, a client's body with a length has no trailers.
    let length =
        (exchange.version() >= Version::HTTP_2).then(|| meshgate_http::declared_length(&request.parts.headers));
    let body = match length.flatten() {
        _ if is_needed => Box::pin(buffer(request, body, exchange.trailer_loss(Message::Request))).await?,
        Some(_) if !buffers && framing::announces_trailers(&request.parts.headers) => {
            ClientBody::Other(framing::in_chunks(&mut request.parts.headers, body))
        }
        Some(length) => ClientBody::Other(framing::with_length(body, length, exchange.trailer_loss(Message::Request))),
        None => body,
    };
    request.put_body(body);
    Ok(is_needed)
}

/// Whether the request has no length, and is no upgrade or gRPC call, which must be streamed.
fn lacks_length(request: &FilteredRequest<'_>) -> bool {
    let headers = &request.parts.headers;
    !headers.contains_key(CONTENT_LENGTH)
        && request.routed.canonical.upgrade.is_none()
        && !headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

/// Reads the body, and returns a copy. Its trailers are dropped, because a body with a length cannot have any.
async fn buffer(
    request: &mut FilteredRequest<'_>,
    mut body: ClientBody,
    loss: TrailerLoss,
) -> Result<ClientBody, LocalReply> {
    let Routed { view, connection, matched, .. } = request.routed;
    let traffic = view.table.gateway_traffic(&connection.gateway);
    let pause = traffic.and_then(|traffic| traffic.client_body_timeout).unwrap_or(CLIENT_TIMEOUT);
    let limit = matched.action.body_limit().unwrap_or(u64::MAX);
    let headers = &mut request.parts.headers;
    headers.remove(EXPECT);
    let mut spool = Spool::new(Arc::clone(&matched.route.namespace), connection.client_address(headers));
    while let Some(frame) = timeout(pause, body.frame()).await.map_err(|_| local_reply::CLIENT_SLOW)? {
        let frame = frame.map_err(|error| local_reply::failed_body(BodyFailure::of(&error)))?;
        loss.report(&frame);
        let Ok(data) = frame.into_data() else { continue };
        if spool.length() + data.len() as u64 > limit {
            return Err(local_reply::BODY_TOO_LARGE);
        }
        spool.append(&data).await.map_err(|error| {
            meshgate_runtime::warn_throttled!(route = %matched.route, %error, "cannot buffer a request body");
            local_reply::BUFFER_FULL
        })?;
        if spool.length() > MAX_BUFFERED_BYTES {
            meshgate_runtime::warn_throttled!(route = %matched.route, "a request body of over 1 GiB goes on without a length");
            let frames = frames_of(spool).chain(BodyStream::new(body));
            return Ok(ClientBody::Other(StreamBody::new(frames).boxed_unsync()));
        }
    }
    headers.remove(TRANSFER_ENCODING);
    headers.remove(TRAILER);
    headers.insert(CONTENT_LENGTH, spool.length().into());
    if spool.length() == 0 {
        return Ok(ClientBody::H1(h1::Body::empty()));
    }
    Ok(ClientBody::Other(StreamBody::new(frames_of(spool)).boxed_unsync()))
}

fn frames_of(spool: Spool) -> impl futures_util::Stream<Item = Result<Frame<bytes::Bytes>, BodyError>> + Send {
    spool.into_stream().map(|chunk| Ok(Frame::data(chunk?)))
}
