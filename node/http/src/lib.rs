//! HTTP on the wire, for both the client side and the pod side: the HTTP/1.1 codec ([`h1`]), messages over HTTP/2
//! streams ([`http2`]), upgraded connections and interim responses ([`relay`]), and request bodies that can be sent
//! again ([`replay`]).

#![deny(unreachable_pub)]

mod body_failure;
mod compat;
mod forward_writes;
pub mod h1;
pub mod http2;
pub mod relay;
pub mod replay;
mod reset;
mod spelling;
pub mod upload;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;

pub use body_failure::BodyFailure;
pub use reset::{reset_code, reset_error};
pub use spelling::{HeaderCase, RawTarget, ReasonPhrase, keep_spelling};

/// The error that ended a body early.
pub type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// A type-erased request or response body.
pub type Body = UnsyncBoxBody<Bytes, BodyError>;

/// The value of a message's `Content-Length`.
#[inline]
pub fn declared_length(headers: &http::HeaderMap) -> Option<u64> {
    headers.get(http::header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// An extension of a response that must not be sent. The server ends the connection, or resets the stream.
#[derive(Clone, Copy, Debug)]
pub struct Abort;

/// An extension of a response to which the server adds no `Date`.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Undated;

/// The pod's response is not valid HTTP.
#[derive(Debug, thiserror::Error)]
#[error("invalid response: {0}")]
pub struct InvalidResponse(pub BodyError);
