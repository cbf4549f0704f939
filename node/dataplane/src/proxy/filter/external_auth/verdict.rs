//! The response of an authorization service, and what it means in either protocol.

use bytes::Bytes;
use http::{HeaderMap, StatusCode, response};

/// A response, read to its end.
pub(super) struct Answer {
    pub head: response::Parts,
    /// Empty if it was too long.
    pub body: Bytes,
    pub trailers: Option<HeaderMap>,
}

/// The service's decision.
pub(super) enum Verdict {
    /// The request goes on.
    Admit(Box<Admission>),
    /// The client gets this response.
    Deny { status: StatusCode, headers: HeaderMap, body: Bytes },
}

/// The changes to a request that is admitted.
#[derive(Default)]
pub(super) struct Admission {
    /// Headers that replace those of the client.
    pub set: HeaderMap,
    /// Headers that are added to those of the client.
    pub append: HeaderMap,
    /// The names of headers that the backend must not get.
    pub remove: Vec<String>,
    /// The names of query parameters that the backend must not get.
    pub remove_parameters: Vec<String>,
    /// Headers that are added to the response, such as a refreshed session cookie.
    pub for_client: HeaderMap,
}
