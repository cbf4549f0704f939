//! Local replies: the redirects and errors that the proxy itself generates.
//!
//! An error body has the form `reason: text`. The text says what failed, whether a retry is safe, and what to check.

mod catalog;

use crate::header_value;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, StatusCode, Version, header};

pub use catalog::*;

/// The `Retry-After` of [`OVERLOADED`] and [`low_memory`], in seconds (RFC 9110 10.2.3).
const RETRY_AFTER: HeaderValue = HeaderValue::from_static("1");

/// A response that the proxy generates instead of a backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalReply {
    /// The HTTP status.
    pub status: StatusCode,
    /// The `reason` value for logs and metrics.
    pub reason: &'static str,
    /// The `Location` of a redirect.
    pub location: Option<HeaderValue>,
    /// Close the connection afterwards, because its framing cannot be trusted.
    pub close: bool,
    /// Additional response headers.
    pub headers: Option<Box<HeaderMap>>,
    /// A body in place of the text.
    pub(crate) body: Option<Box<Bytes>>,
    text: &'static str,
}

impl LocalReply {
    /// An error reply with a plain text body.
    pub const fn error(status: StatusCode, reason: &'static str, text: &'static str) -> Self {
        LocalReply { status, reason, location: None, close: false, headers: None, body: None, text }
    }

    /// A reply with the body of a policy or of another service.
    pub fn with_body(status: StatusCode, reason: &'static str, mut headers: HeaderMap, body: Bytes) -> Self {
        headers.remove(header::CONTENT_LENGTH);
        let may_have_body = !matches!(status.as_u16(), 204 | 205 | 304);
        let headers = Some(Box::new(headers));
        let body = may_have_body.then(|| Box::new(body));
        LocalReply { headers, body, ..LocalReply::error(status, reason, "") }
    }

    /// The reply to a request that the routing table rejected.
    pub fn rejected(status: StatusCode, reason: &'static str) -> Self {
        let text = match status {
            StatusCode::OK => "the gateway is running",
            StatusCode::NOT_FOUND => {
                "no route matches this host and path; check the URL and the routes of this Gateway"
            }
            StatusCode::MISDIRECTED_REQUEST => "this connection cannot serve this host; open a new connection for it",
            StatusCode::BAD_REQUEST => {
                "'//', ';' or an escape such as '%2F' in this path would bypass the route's access rules; send the \
                 normalized path"
            }
            _ => "this request cannot be routed as configured; check the route's status",
        };
        LocalReply::error(status, reason, text)
    }

    /// A redirect.
    pub fn redirect(status: u16, location: &str) -> Self {
        let location = header_value::from_text(location);
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::FOUND);
        match location {
            Some(location) => LocalReply { location: Some(location), ..LocalReply::error(status, "redirect", "") },
            None => RULE_BROKEN,
        }
    }

    /// A 401 that asks for Basic credentials (RFC 7617).
    pub fn unauthorized(realm: &str) -> Self {
        LocalReply::unauthenticated(header_value::from_text(format!("Basic realm=\"{realm}\"")).as_ref())
    }

    /// A 401 with an optional `WWW-Authenticate` challenge.
    pub fn unauthenticated(challenge: Option<&HeaderValue>) -> Self {
        let text = "authentication is required; sign in or send valid credentials";
        let headers = challenge.map(|challenge| (header::WWW_AUTHENTICATE, challenge.clone())).into_iter().collect();
        LocalReply {
            headers: Some(Box::new(headers)),
            ..LocalReply::error(StatusCode::UNAUTHORIZED, "unauthorized", text)
        }
    }

    /// Stands for a backend's response that an error page will replace. It keeps only the challenge of a 401.
    pub fn intercepted(status: StatusCode, headers: &HeaderMap) -> Self {
        let challenges =
            headers.get_all(header::WWW_AUTHENTICATE).iter().filter(|_| status == StatusCode::UNAUTHORIZED);
        let kept = challenges.map(|challenge| (header::WWW_AUTHENTICATE, challenge.clone())).collect();
        LocalReply { headers: Some(Box::new(kept)), ..LocalReply::error(status, "intercepted", "") }
    }

    /// The reply to a CORS preflight.
    pub fn preflight(headers: HeaderMap) -> Self {
        LocalReply { headers: Some(Box::new(headers)), ..LocalReply::error(StatusCode::NO_CONTENT, "preflight", "") }
    }

    /// The same reply with another status.
    pub fn with_status(self, status: StatusCode) -> Self {
        LocalReply { status, ..self }
    }

    /// Adds the challenge for a token that is not valid (RFC 6750 3).
    pub fn for_invalid_token(self) -> Self {
        self.with_challenge("Bearer error=\"invalid_token\"")
    }

    /// Adds the challenge for a request without a token or a session.
    pub fn for_missing_token(self) -> Self {
        self.with_challenge("Bearer")
    }

    /// Adds the challenge for a token that lacks a required claim (RFC 6750 3.1).
    pub fn for_insufficient_scope(self) -> Self {
        self.with_challenge("Bearer error=\"insufficient_scope\"")
    }

    /// Adds a challenge for an API key. No scheme is registered for those, but a 401 must have one (RFC 9110 15.5.2).
    pub fn for_api_key(self) -> Self {
        self.with_challenge("ApiKey")
    }

    fn with_challenge(mut self, challenge: &'static str) -> Self {
        self.headers.get_or_insert_default().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
        self
    }

    /// Whether the reply reports a failure of the mesh or of a backend, rather than a client error.
    pub fn is_failure(&self) -> bool {
        let clients = [StatusCode::NOT_IMPLEMENTED, StatusCode::HTTP_VERSION_NOT_SUPPORTED];
        let is_limited = [CLIENT_LIMITED.reason, RATE_LIMITED.reason].contains(&self.reason);
        self.status.is_server_error() && !clients.contains(&self.status) && !is_limited
    }

    /// Builds the response head and body. The body is empty for redirects and preflights.
    pub fn response(&self) -> (Response<()>, Bytes) {
        let mut response = Response::new(());
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        let body = if self.text.is_empty() {
            self.body.as_deref().cloned().unwrap_or_default()
        } else {
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
            Bytes::from(format!("{}: {}\n", self.reason, self.text))
        };
        // RFC 9110 8.6: a 204 must not have a Content-Length, and that of a 304 would describe another body.
        if !matches!(self.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) {
            headers.insert(header::CONTENT_LENGTH, HeaderValue::from(body.len()));
        }
        if self.status == StatusCode::SERVICE_UNAVAILABLE && [OVERLOADED.reason, LOW_MEMORY].contains(&self.reason) {
            headers.insert(header::RETRY_AFTER, RETRY_AFTER);
        }
        if let Some(more) = &self.headers {
            for (name, value) in more.iter() {
                headers.append(name.clone(), value.clone());
            }
        }
        if let Some(location) = &self.location {
            headers.insert(header::LOCATION, location.clone());
        }
        if self.close {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        (response, body)
    }
}

/// The reply to a request that no route serves.
pub fn no_route() -> LocalReply {
    LocalReply::rejected(StatusCode::NOT_FOUND, "no_route")
}

/// The reply to a request that `sanitize` refused.
pub fn refused(refused: crate::sanitize::Refused) -> LocalReply {
    let text = "the request is invalid or uses an unsupported HTTP feature; do not retry it unchanged";
    LocalReply { close: refused.close, ..LocalReply::error(refused.status, refused.reason, text) }
}

/// The reply to a request that is shed near the memory limit. An HTTP/1 connection is closed, which frees its memory.
pub fn low_memory(version: Version) -> LocalReply {
    let text = "the gateway is near its memory limit; nothing was sent to the backend, so it is safe to retry shortly";
    let reply = LocalReply::error(StatusCode::SERVICE_UNAVAILABLE, LOW_MEMORY, text);
    LocalReply { close: version <= Version::HTTP_11, ..reply }
}
