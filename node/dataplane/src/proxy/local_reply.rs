//! Local replies: the redirects and errors that the proxy itself generates.
//!
//! An error body has the form `reason: text`. The text says what failed, whether a retry is safe, and what to check.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, StatusCode, Version, header};
use meshgate_core::table::Denial;
use meshgate_http::h1;

use super::reason::{LOW_MEMORY, UPSTREAM_TLS_FAILED};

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
    pub(crate) fn with_body(status: StatusCode, reason: &'static str, mut headers: HeaderMap, body: Bytes) -> Self {
        headers.remove(header::CONTENT_LENGTH);
        let may_have_body = !matches!(status.as_u16(), 204 | 205 | 304);
        let (headers, body) = (Some(Box::new(headers)), may_have_body.then(|| Box::new(body)));
        LocalReply { headers, body, ..LocalReply::error(status, reason, "") }
    }

    /// The reply to a request that the routing table rejected.
    pub fn rejected(status: StatusCode, reason: &'static str) -> Self {
        let text = match status {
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
        let location = HeaderValue::from_str(location).ok();
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::FOUND);
        match location {
            Some(location) => LocalReply { location: Some(location), ..LocalReply::error(status, "redirect", "") },
            None => RULE_BROKEN,
        }
    }

    /// A 401 that asks for Basic credentials (RFC 7617).
    pub fn unauthorized(realm: &str) -> Self {
        LocalReply::unauthenticated(HeaderValue::try_from(format!("Basic realm=\"{realm}\"")).ok().as_ref())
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

    /// Whether the reply reports a failure of the mesh or of a backend, rather than a client error.
    pub fn is_failure(&self) -> bool {
        let clients = [StatusCode::NOT_IMPLEMENTED, StatusCode::HTTP_VERSION_NOT_SUPPORTED];
        self.status.is_server_error() && !clients.contains(&self.status) && self.reason != CLIENT_LIMITED.reason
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
pub fn refused(refused: meshgate_core::sanitize::Refused) -> LocalReply {
    let text = "the request is invalid or uses an unsupported HTTP feature; do not retry it unchanged";
    LocalReply { close: refused.close, ..LocalReply::error(refused.status, refused.reason, text) }
}

/// The reply to a request that a policy denies. `reason` names the kind of denial.
pub fn denied(reason: &'static str) -> LocalReply {
    let text = match Denial::named(reason) {
        Some(Denial::UnknownPod) => {
            "policies cannot be evaluated because the destination pod is not known yet; retry, and check that the Pod \
             named in the EndpointSlice exists"
        }
        _ => {
            "a policy denies this request; check the NetworkPolicies of the source and the destination, and the \
             AuthorizationPolicies of the destination"
        }
    };
    LocalReply::error(StatusCode::FORBIDDEN, reason, text)
}

/// The reply to bytes that the HTTP/1 parser refused.
pub fn malformed(refused: h1::Refused) -> LocalReply {
    LocalReply { close: true, ..LocalReply::error(refused.status, refused.reason, refused.text) }
}

/// The reply to a request that is shed near the memory limit. An HTTP/1 connection is closed, which frees its memory.
pub(crate) fn low_memory(version: Version) -> LocalReply {
    let text = "the gateway is near its memory limit; nothing was sent to the backend, so it is safe to retry shortly";
    let reply = LocalReply::error(StatusCode::SERVICE_UNAVAILABLE, LOW_MEMORY, text);
    LocalReply { close: version <= Version::HTTP_11, ..reply }
}

/// The client's address is outside the route's allowed ranges, or inside its denied ranges.
pub const CLIENT_DENIED: LocalReply = LocalReply::error(
    StatusCode::FORBIDDEN,
    "client_denied",
    "the route does not allow requests from this client address; check the route's source ranges, and that any proxies \
     in front of the gateway are in trustedProxies",
);

/// The client exceeded the route's rate or concurrency limit.
pub const CLIENT_LIMITED: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "client_limited",
    "this client exceeded the route's rate or concurrency limit; nothing was sent to the backend, so it is safe to \
     retry shortly",
);

/// The external authentication service returned 403.
pub const AUTH_DENIED: LocalReply =
    LocalReply::error(StatusCode::FORBIDDEN, "auth_denied", "the route's authentication service denied this request");

/// The external authentication service is unreachable or returned an unexpected status.
pub const AUTH_FAILED: LocalReply = LocalReply::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "auth_failed",
    "the route's authentication service is unreachable or returned a status other than 2xx, 401 or 403; check the \
     route's auth-url; nothing was sent to the backend",
);

/// Too many requests are waiting for a password check.
pub const PASSWORDS_BUSY: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "passwords_busy",
    "too many password checks are in progress; nothing was sent to the backend, so it is safe to retry shortly",
);

/// The request body exceeds the route's size limit.
pub const BODY_TOO_LARGE: LocalReply = LocalReply::error(
    StatusCode::PAYLOAD_TOO_LARGE,
    "body_too_large",
    "the request body is larger than the route allows; check its proxy-body-size or the maxBodySize of its policies",
);

/// The rule cannot be served as configured.
pub const RULE_BROKEN: LocalReply = LocalReply::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "rule_broken",
    "the matching route rule cannot be served as configured; check the route's status",
);

/// The backend that was chosen by weight does not resolve.
pub const BACKEND_INVALID: LocalReply = LocalReply::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "backend_invalid",
    "the route refers to a backend that does not resolve; check ResolvedRefs in the route's status",
);

/// The backend requires TLS, but no usable TLS configuration exists.
pub const BACKEND_UNTRUSTED: LocalReply = LocalReply::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "backend_untrusted",
    "the backend requires TLS, but its CA certificates or the Gateway's client certificate are unavailable; check the \
     BackendTLSPolicy's status; nothing was sent to the backend",
);

/// No backend has a weight above zero.
pub const NO_BACKEND: LocalReply = LocalReply::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "no_backend",
    "the matching route rule has no backend with a weight above zero; check the route's backendRefs",
);

/// The Service has no endpoint that may be picked.
pub const NO_ENDPOINTS: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "no_endpoints",
    "the backend Service has no ready endpoint; nothing was sent to the backend, so it is safe to retry",
);

/// DNS has no address for a backend outside the cluster.
pub const UNRESOLVED: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "unresolved",
    "DNS has no address for the backend's host; check the Service's externalName; nothing was sent to the backend, so \
     it is safe to retry",
);

/// All addresses of a backend outside the cluster are refused.
pub const ADDRESS_REFUSED: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "address_refused",
    "the backend's host has no address that the gateway may use; check the gateway's log and externalBackends in the \
     parameters of the class; nothing was sent to the backend",
);

/// The rule replaces this error with a page, but no backend can serve one.
pub const NO_ERROR_PAGE: LocalReply = LocalReply::error(
    StatusCode::NOT_FOUND,
    "no_error_page",
    "the request failed with a status in the route's custom-http-errors, and no default backend has a ready endpoint \
     to serve the page; the backend may have received the request",
);

/// Every endpoint is at its limit of concurrent requests.
pub const OVERLOADED: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "overloaded",
    "every endpoint of the backend Service is at its maxRequestsPerEndpoint limit; nothing was sent to the backend, so \
     it is safe to retry shortly",
);

/// This peer or the endpoints' peers cannot open more connections or streams.
pub const PEER_OVERLOADED: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "overloaded",
    "the gateway is at its limit of connections to backends; nothing was sent to the backend, so it is safe to retry \
     shortly",
);

/// The `Retry-After` of [`OVERLOADED`] and [`low_memory`], in seconds (RFC 9110 10.2.3).
const RETRY_AFTER: HeaderValue = HeaderValue::from_static("1");

/// Every endpoint that was tried refused before any byte was sent.
pub const ALL_REFUSED: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "endpoints_refused",
    "no endpoint of the backend Service accepted the request; nothing was sent to the backend, so it is safe to retry",
);

/// The TLS handshake failed with an endpoint, and no other accepted the request.
pub const TLS_FAILED: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    UPSTREAM_TLS_FAILED,
    "the TLS handshake with the backend failed; check that it speaks TLS and that its certificate matches the \
     BackendTLSPolicy; nothing was sent to the backend",
);

/// TLS to the backend failed after the request was sent.
pub const TLS_BROKEN: LocalReply = LocalReply::error(
    StatusCode::BAD_GATEWAY,
    UPSTREAM_TLS_FAILED,
    "TLS to the backend failed after the handshake; check whether it requires a client certificate; it may have \
     received the request, so retry only if the request is idempotent",
);

/// The client aborted its request body. This is not a backend failure.
pub const CLIENT_BROKEN: LocalReply = LocalReply {
    status: StatusCode::BAD_REQUEST,
    reason: "client_broken",
    location: None,
    close: true,
    headers: None,
    body: None,
    text: "the request body was aborted or is not valid HTTP; the backend may have received part of it",
};

/// The request timed out before the client had sent its whole body. This is not a backend failure.
pub const CLIENT_SLOW: LocalReply = LocalReply {
    status: StatusCode::REQUEST_TIMEOUT,
    reason: "client_slow",
    location: None,
    close: true,
    headers: None,
    body: None,
    text: "timed out waiting for the request body; the backend may have received part of it",
};

/// The connection to the backend failed before a response arrived.
pub const UPSTREAM_BROKEN: LocalReply = LocalReply::error(
    StatusCode::BAD_GATEWAY,
    "upstream_broken",
    "the connection to the backend failed before it responded; it may have received the request, so retry only if the \
     request is idempotent",
);

/// The backend's response is invalid and must not be forwarded.
pub const RESPONSE_REFUSED: LocalReply = LocalReply::error(
    StatusCode::BAD_GATEWAY,
    "response_refused",
    "the backend received the request, but its response is malformed (not valid HTTP) or has too large a head",
);

/// The backend did not switch to the requested protocol.
pub const UPGRADE_REFUSED: LocalReply = LocalReply::error(
    StatusCode::BAD_GATEWAY,
    "upgrade_refused",
    "the backend did not switch to the requested protocol; an h2c backend must allow extended CONNECT (RFC 8441)",
);

/// The backend did not respond in time.
pub const TIMEOUT: LocalReply = LocalReply::error(
    StatusCode::GATEWAY_TIMEOUT,
    "timeout",
    "the backend did not respond in time; it may have received the request, so retry only if the request is idempotent",
);
