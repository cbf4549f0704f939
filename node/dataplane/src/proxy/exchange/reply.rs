//! Ends an exchange with a local reply.

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Response};

use super::Exchange;
use super::response_body::ResponseBody;
use crate::proxy::local_reply::LocalReply;
use crate::proxy::state::context::ProxyContext;

/// Debug header that names the path a response took. Set only with [`ProxyContext::debug_headers`].
pub(crate) const VIA: HeaderName = HeaderName::from_static("x-meshgate-via");

/// Turns a local reply into the response, and records it in the exchange.
pub(crate) fn send_local_reply(
    context: &ProxyContext,
    mut exchange: Box<Exchange>,
    reply: &LocalReply,
) -> Response<ResponseBody> {
    exchange.record_response(reply.status, reply.reason, reply.is_failure());
    exchange.count_denial();
    let (mut head, text) = reply.response();
    let text = if exchange.omit_body { Bytes::new() } else { text };
    if context.debug_headers
        && let Ok(node) = HeaderValue::try_from(format!("none node={}", context.node))
    {
        head.headers_mut().insert(VIA, node);
    }
    head.map(|()| ResponseBody::local(text, exchange))
}
