//! Ends an exchange with a local reply.

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Response};

use super::Exchange;
use super::response_body::ResponseBody;
use crate::proxy::local_reply::Answer;
use crate::proxy::state::context::ProxyContext;

/// Says how a response came, where the context asks for it.
pub(crate) const VIA: HeaderName = HeaderName::from_static("x-meshgate-via");

/// An answer of the proxy itself.
pub(crate) fn own(context: &ProxyContext, mut exchange: Box<Exchange>, answer: &Answer) -> Response<ResponseBody> {
    exchange.answers(answer.status, answer.reason, answer.failed());
    let (mut head, text) = answer.response();
    let text = if exchange.bare { Bytes::new() } else { text };
    if context.debug_headers
        && let Ok(node) = HeaderValue::try_from(format!("none node={}", context.node))
    {
        head.headers_mut().insert(VIA, node);
    }
    head.map(|()| ResponseBody::own(text, exchange))
}
