//! Local replies. Core defines them, so that `meshctl explain` has the same statuses and reasons.

pub(crate) use meshgate_core::admission::denied;
pub(crate) use meshgate_core::local_reply::*;
use meshgate_http::h1;

/// The reply to bytes that the HTTP/1 parser refused.
pub(crate) fn malformed(refused: h1::Refused) -> LocalReply {
    let mut reply = LocalReply::error(refused.status, refused.reason, refused.text);
    reply.close = true;
    reply
}
