//! Headers for all requests and responses of a Gateway: request IDs, HSTS, and hidden and added headers.

use http::header::STRICT_TRANSPORT_SECURITY;
use http::{HeaderMap, HeaderName, HeaderValue};
use meshgate_core::header_name::remove_other_spellings;
use meshgate_core::snapshot::ResponseDefaults;
use meshgate_core::template::{RequestVariables, Template};

use super::request::FilteredRequest;

pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// Headers to set. One without a value is to be removed.
pub(super) type Changes = Vec<(HeaderName, Option<HeaderValue>)>;

/// Gives a request an `X-Request-ID`, unless it has one.
pub(super) fn add_request_id(headers: &mut HeaderMap) {
    if headers.get(REQUEST_ID).is_none_or(HeaderValue::is_empty) {
        headers.insert(REQUEST_ID, new_request_id());
    }
}

/// A request ID of 32 random hexadecimal digits.
pub(crate) fn new_request_id() -> HeaderValue {
    let id: u128 = rand::random();
    let digits: [u8; 32] = std::array::from_fn(|index| match (id >> (4 * index)) as u8 & 15 {
        digit @ ..10 => b'0' + digit,
        digit => b'a' + digit - 10,
    });
    // Digits are always a valid header value.
    HeaderValue::from_bytes(&digits).unwrap_or_else(|_| HeaderValue::from_static("unknown"))
}

pub(super) fn on_request(headers: &[(HeaderName, Template)], request: &mut FilteredRequest<'_>) {
    let headers = expand(headers, || request.variables());
    for (name, _) in &headers {
        remove_other_spellings(&mut request.parts.headers, name.as_str());
    }
    set(&headers, &mut request.parts.headers);
}

pub(super) fn on_response<'a>(defaults: &'a ResponseDefaults, request: &mut FilteredRequest<'a>) {
    let headers = redacted_changes(defaults, request);
    if !headers.is_empty() {
        let headers = headers.clone();
        // The hook below sees neither local replies nor error pages.
        request.hooks.on_response(move |response| {
            let is_missing = |(name, _): &(HeaderName, _)| !response.headers().contains_key(name);
            let missing: Vec<_> = headers.into_iter().filter(is_missing).collect();
            set(&missing, response.headers_mut());
        });
    }
    request.hooks.on_upstream_response(move |response| {
        for name in &defaults.hide {
            response.remove(name);
        }
        set(&headers, response);
    });
}

/// The `responseHeaders` of the rule's policies. The rule's own filters run later, and so take precedence.
pub(super) fn of_policy(defaults: &ResponseDefaults, request: &mut FilteredRequest<'_>) {
    let changes = redacted_changes(defaults, request);
    let (mut for_replies, is_ingress) = (changes.clone(), request.routed.is_ingress());
    request.hooks.on_upstream_response(move |response| set(&changes, response));
    request.hooks.on_response(move |response| {
        // The hook above sees neither local replies nor the error pages of an Ingress. They keep their own headers.
        if is_ingress || response.body_mut().local_text().is_some() {
            for_replies.retain(|(name, value)| value.is_none() || !response.headers().contains_key(name));
            set(&for_replies, response.headers_mut());
        }
    });
}

/// The changes to the response to a request, whose credentials no variable reveals.
fn redacted_changes(defaults: &ResponseDefaults, request: &FilteredRequest<'_>) -> Changes {
    let tls = request.routed.connection.tls;
    if defaults.set.iter().any(|(_, value)| value.variables().next().is_some()) {
        request.expand_redacted(|variables| of_response(defaults, tls, || variables))
    } else {
        of_response(defaults, tls, || request.variables())
    }
}

/// The changes to a response, on a connection with or without TLS.
pub(super) fn of_response<'r>(
    defaults: &ResponseDefaults,
    tls: bool,
    variables: impl FnOnce() -> RequestVariables<'r>,
) -> Changes {
    let mut headers = expand(&defaults.set, variables);
    if tls && let Some(value) = &defaults.hsts {
        headers.insert(0, (STRICT_TRANSPORT_SECURITY, Some(value.clone())));
    }
    headers
}

pub(super) fn expand<'r>(
    headers: &[(HeaderName, Template)],
    variables: impl FnOnce() -> RequestVariables<'r>,
) -> Changes {
    if headers.is_empty() {
        return Vec::new();
    }
    let variables = variables();
    let value = |template: &Template| template.header_value(&variables).filter(|value| !value.is_empty());
    headers.iter().map(|(name, template)| (name.clone(), value(template))).collect()
}

pub(super) fn set(changes: &[(HeaderName, Option<HeaderValue>)], headers: &mut HeaderMap) {
    for (name, value) in changes {
        match value {
            Some(value) => headers.insert(name, value.clone()),
            None => headers.remove(name),
        };
    }
}
