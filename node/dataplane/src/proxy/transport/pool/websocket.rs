//! WebSockets to HTTP/2 pods, by extended CONNECT (RFC 8441). Each uses a new connection, because only there can the
//! proxy reliably learn whether the pod allows it. A pod that does not is asked for an HTTP/1.1 upgrade.

use h2::ext::Protocol;
use http::header::{CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, UPGRADE};
use http::{HeaderValue, Method, Response, StatusCode, request};
use meshgate_core::sanitize::join_cookies;
use meshgate_core::snapshot::AppProtocol;
use meshgate_http::http2::{Duplex, Stream};
use meshgate_http::relay::Upgraded;

use super::departure::poll_lost;
use super::lease::absolute;
use super::{H1, Pool, PooledBody, RequestBody, SendError, Target, connect};
use crate::proxy::transport::upgrade::{WEBSOCKET, accept};

/// Whether the request asks for a WebSocket.
pub(super) fn is_requested(head: &request::Parts) -> bool {
    head.headers.get(UPGRADE).is_some_and(|protocol| protocol == WEBSOCKET)
}

/// Opens a WebSocket, and returns the response in the form of an HTTP/1.1 upgrade. A 101 without an upgraded stream
/// means that the pod supports neither way.
pub(super) async fn send(
    pool: Pool,
    target: &Target,
    stream: Stream,
    head: &request::Parts,
) -> Result<Response<PooledBody>, SendError> {
    let Some(sender) = connect::http2_connect(target, pool.0.source).await.map_err(SendError::of_dial)? else {
        return Ok(upgrade_by_http1(pool, target, head).await.unwrap_or_else(refusal));
    };
    let mut request = absolute(head, target.tls.is_some());
    *request.method_mut() = Method::CONNECT;
    request.extensions_mut().insert(Protocol::from_static(WEBSOCKET));
    request.headers_mut().remove(SEC_WEBSOCKET_KEY);
    let (response, outgoing) = sender.connect(request).await.map_err(|failure| SendError::of_h2(failure, false))?;
    if response.status() != StatusCode::OK {
        outgoing.end();
        return Ok(response.map(|incoming| PooledBody::h2(incoming, stream)));
    }
    let (mut parts, received) = response.into_parts();
    parts.extensions.insert(Upgraded::from_end(Duplex::new(outgoing, received)));
    parts.status = StatusCode::SWITCHING_PROTOCOLS;
    parts.headers.insert(UPGRADE, HeaderValue::from_static(WEBSOCKET));
    parts.headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    if let Some(accept) = head.headers.get(SEC_WEBSOCKET_KEY).and_then(accept) {
        parts.headers.insert(SEC_WEBSOCKET_ACCEPT, accept);
    }
    Ok(Response::from_parts(parts, PooledBody::none()))
}

/// Sends the request by HTTP/1.1, on a connection that is not reused. Returns `None` without a valid response.
async fn upgrade_by_http1(pool: Pool, target: &Target, head: &request::Parts) -> Option<Response<PooledBody>> {
    let target = Target { app: AppProtocol::Http1, ..target.clone() };
    let opened = connect::open_stream(&target, pool.0.source).await.ok()?;
    let H1 { http, mut departure } = connect::http1(&target, opened);
    // An implicit route leaves cookies as HTTP/2 has split them.
    let mut head = head.clone();
    join_cookies(&mut head.headers);
    let response = http.send_until(&head, RequestBody::Empty, None, |cx| poll_lost(&mut departure, cx)).await.ok()?;
    Some(response.map(|incoming| PooledBody::h1(incoming, departure, pool, None)))
}

fn refusal() -> Response<PooledBody> {
    let mut refusal = Response::new(PooledBody::none());
    *refusal.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    refusal
}
