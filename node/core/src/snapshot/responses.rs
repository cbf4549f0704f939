//! Responses that a policy supplies: direct responses and error pages.

use std::ops::RangeInclusive;

use http::{HeaderName, HeaderValue};

use super::BackendTarget;

/// Responds in place of a backend, once all restrictions have admitted the request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DirectResponse {
    /// The status, from 200 to 599.
    pub status: u16,
    /// The headers, including `Content-Type` if there is a body.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    /// The body.
    pub body: String,
}

/// Replaces the body of an error response. The status stays.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ErrorPage {
    /// The statuses, from 400 to 599.
    pub codes: Vec<RangeInclusive<u16>>,
    /// Whether the responses of backends are replaced too, and not only local replies.
    pub intercept: bool,
    /// The new body.
    pub content: PageContent,
}

/// The body of an error page.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum PageContent {
    /// Content types with their bodies; never empty. `Accept` chooses one, and the first is the default.
    Inline(Vec<(HeaderValue, String)>),
    /// A backend serves it, and gets the same headers as the error backend of an Ingress.
    Backend(BackendTarget),
}
