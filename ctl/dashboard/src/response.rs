//! Builds responses. Every one has the security headers.

use std::convert::Infallible;

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use serde::Serialize;

use crate::json;

/// The body of a response.
pub(crate) type Body = UnsyncBoxBody<Bytes, Infallible>;

/// Trusted Types without a policy make the browser reject `innerHTML` and its relatives.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

/// A 200 response.
pub(crate) fn ok(content_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    for (name, value) in [
        ("content-type", content_type),
        ("content-security-policy", CONTENT_SECURITY_POLICY),
        ("cache-control", "no-store"),
        ("cross-origin-opener-policy", "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
        ("referrer-policy", "no-referrer"),
        ("x-content-type-options", "nosniff"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// A 200 response with a JSON document.
pub(crate) fn document(value: &impl Serialize) -> Response<Body> {
    ok("application/json", Full::new(json::line(value)).boxed_unsync())
}

/// An error, as the page receives it in a response or as the last line of a stream.
#[derive(Debug, Serialize)]
pub(crate) struct Problem {
    /// The page tells the causes apart by it.
    #[serde(skip)]
    pub status: StatusCode,
    error: String,
}

impl Problem {
    /// An error with a message for the user.
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, error: message.into() }
    }

    /// The error as a response.
    pub(crate) fn into_response(self) -> Response<Body> {
        let mut response = document(&self);
        *response.status_mut() = self.status;
        let required = match self.status {
            StatusCode::METHOD_NOT_ALLOWED => Some((header::ALLOW, HeaderValue::from_static("GET"))),
            StatusCode::UNAUTHORIZED => Some((header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"))),
            _ => None,
        };
        response.headers_mut().extend(required);
        response
    }
}
