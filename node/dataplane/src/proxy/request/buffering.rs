//! Gives a request body of unknown length a `Content-Length`, as nginx's `proxy_request_buffering` does. CGI and many
//! WSGI servers read such a body as empty otherwise. A body with a length is streamed.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, EXPECT, TRAILER, TRANSFER_ENCODING};
use http::{HeaderMap, Version};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use meshgate_core::snapshot::{AppProtocol, Key};
use meshgate_http::{BodyError, BodyFailure, h1};
use meshgate_runtime::spool::{Spool, SpooledBody};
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

/// Reads the body, and returns a copy.
async fn buffer(
    request: &mut FilteredRequest<'_>,
    mut body: ClientBody,
    loss: TrailerLoss,
) -> Result<ClientBody, LocalReply> {
    let read = read(request, &mut body, loss, u64::MAX).await?;
    if read.length() <= MAX_BUFFERED_BYTES {
        return Ok(with_length(&mut request.parts.headers, read));
    }
    let route = request.routed.matched.route;
    meshgate_runtime::warn_throttled!(%route, "a request body of over 1 GiB goes on without a length");
    Ok(ClientBody::Other(StreamBody::new(frames_of(read).chain(BodyStream::new(body))).boxed_unsync()))
}

/// Reads a body of up to `limit` bytes and the rule's limit, but stops beyond [`MAX_BUFFERED_BYTES`]. Its trailers are
/// dropped, because a body with a length cannot have any.
pub(super) async fn read(
    request: &mut FilteredRequest<'_>,
    body: &mut ClientBody,
    loss: TrailerLoss,
    limit: u64,
) -> Result<SpooledBody, LocalReply> {
    let Routed { view, connection, matched, .. } = request.routed;
    let traffic = view.table.gateway_traffic(&connection.gateway);
    let pause = traffic.and_then(|traffic| traffic.client_body_timeout).unwrap_or(CLIENT_TIMEOUT);
    let limit = matched.action.body_limit().map_or(limit, |own| own.min(limit));
    request.parts.headers.remove(EXPECT);
    let mut spool = new_spool(request);
    while spool.length() <= MAX_BUFFERED_BYTES
        && let Some(frame) = timeout(pause, body.frame()).await.map_err(|_| local_reply::CLIENT_SLOW)?
    {
        let frame = frame.map_err(|error| local_reply::failed_body(BodyFailure::of(&error)))?;
        loss.report(&frame);
        let Ok(data) = frame.into_data() else { continue };
        if spool.length() + data.len() as u64 > limit {
            return Err(local_reply::BODY_TOO_LARGE);
        }
        append(&mut spool, &data, matched.route).await?;
    }
    Ok(spool.finish())
}

/// An empty spool that counts against the request's namespace and client.
pub(super) fn new_spool(request: &FilteredRequest<'_>) -> Spool {
    let Routed { connection, matched, .. } = request.routed;
    Spool::new(Arc::clone(&matched.route.namespace), connection.client_address(&request.parts.headers))
}

pub(super) async fn append(spool: &mut Spool, data: &[u8], route: &Key) -> Result<(), LocalReply> {
    spool.append(data).await.map_err(|error| {
        meshgate_runtime::warn_throttled!(%route, %error, "cannot buffer a request body");
        local_reply::BUFFER_FULL
    })
}

/// Declares the length of a whole body in its request's headers, and returns the body to send.
pub(super) fn with_length(headers: &mut HeaderMap, body: SpooledBody) -> ClientBody {
    headers.remove(TRANSFER_ENCODING);
    headers.remove(TRAILER);
    headers.insert(CONTENT_LENGTH, body.length().into());
    if body.length() == 0 {
        return ClientBody::H1(h1::Body::empty());
    }
    ClientBody::Other(StreamBody::new(frames_of(body)).boxed_unsync())
}

fn frames_of(body: SpooledBody) -> impl futures_util::Stream<Item = Result<Frame<bytes::Bytes>, BodyError>> + Send {
    body.into_stream().map(|chunk| Ok(Frame::data(chunk?)))
}
