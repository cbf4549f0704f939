//! Local replies. Core defines them, so that `meshctl explain` has the same statuses and reasons.

use http::StatusCode;
pub(crate) use meshgate_core::admission::denied;
pub(crate) use meshgate_core::local_reply::*;
use meshgate_http::{BodyFailure, h1};

const TRAILERS_TOO_LARGE: LocalReply = LocalReply::error(
    StatusCode::BAD_REQUEST,
    "trailers_too_large",
    "the request's trailers are too large; the backend may have received its body",
);

const CHUNK_EXTENSIONS_TOO_LARGE: LocalReply = LocalReply::error(
    StatusCode::BAD_REQUEST,
    "chunk_extensions_too_large",
    "the request's chunk extensions are too large; the backend may have received part of its body",
);

/// The reply to a request whose body has failed.
pub(crate) fn failed_body(failure: BodyFailure) -> LocalReply {
    match failure {
        BodyFailure::TooLarge => BODY_TOO_LARGE,
        BodyFailure::TrailersTooLarge => closing(TRAILERS_TOO_LARGE),
        BodyFailure::ExtensionsTooLarge => closing(CHUNK_EXTENSIONS_TOO_LARGE),
        _ => CLIENT_BROKEN,
    }
}

/// The reply to bytes that the HTTP/1 parser refused.
pub(crate) fn malformed(refused: h1::Refused) -> LocalReply {
    closing(LocalReply::error(refused.status, refused.reason, refused.text))
}

fn closing(mut reply: LocalReply) -> LocalReply {
    reply.close = true;
    reply
}
