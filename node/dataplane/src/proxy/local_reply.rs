//! Answers of the proxy itself: redirects and errors. An error says whose fault it is, whether
//! the request may be repeated, and what to check.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use meshgate_core::table::Denial;
use meshgate_http::h1;

/// An answer that no backend gave.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Status.
    pub status: StatusCode,
    /// For logs and metrics.
    pub reason: &'static str,
    /// Where a redirect leads.
    pub location: Option<HeaderValue>,
    /// The connection's framing can't be trusted: close it.
    pub close: bool,
    /// Headers that only this answer has.
    pub more: Option<Box<HeaderMap>>,
    text: &'static str,
}

impl Answer {
    /// An error.
    pub const fn error(status: StatusCode, reason: &'static str, text: &'static str) -> Self {
        Answer { status, reason, location: None, close: false, more: None, text }
    }

    /// A refusal of the table.
    pub fn rejected(status: StatusCode, reason: &'static str) -> Self {
        let text = match status {
            StatusCode::NOT_FOUND => {
                "no route matches this host and path; check the address, or the routes of this Gateway"
            }
            StatusCode::MISDIRECTED_REQUEST => "this host is served on another connection; open a new one for it",
            StatusCode::BAD_REQUEST => {
                "with '//' or escapes like '%2F' this path passes by what the route of the plain path asks of its clients; \
                 write it plainly"
            }
            _ => "this request can't be routed as configured; check the route's status",
        };
        Answer::error(status, reason, text)
    }

    /// A redirect.
    pub fn redirect(status: u16, location: &str) -> Self {
        let location = HeaderValue::from_str(location).ok();
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::FOUND);
        match location {
            Some(location) => Answer { location: Some(location), ..Answer::error(status, "redirect", "") },
            None => RULE_BROKEN,
        }
    }

    /// The client is asked who it is (RFC 7617).
    pub fn unauthorized(realm: &str) -> Self {
        Answer::stranger(HeaderValue::try_from(format!("Basic realm=\"{realm}\"")).ok().as_ref())
    }

    /// Somebody who was asked does not know the client, and perhaps says how it can tell who it is.
    pub fn stranger(challenge: Option<&HeaderValue>) -> Self {
        let text = "this needs a client that is known; sign in";
        let headers = challenge.map(|challenge| (header::WWW_AUTHENTICATE, challenge.clone())).into_iter().collect();
        Answer { more: Some(Box::new(headers)), ..Answer::error(StatusCode::UNAUTHORIZED, "unauthorized", text) }
    }

    /// The answer to a CORS preflight.
    pub fn preflight(headers: HeaderMap) -> Self {
        Answer { more: Some(Box::new(headers)), ..Answer::error(StatusCode::NO_CONTENT, "preflight", "") }
    }

    /// It is a fault of the mesh or of a backend, not of the client.
    pub fn failed(&self) -> bool {
        let clients = [StatusCode::NOT_IMPLEMENTED, StatusCode::HTTP_VERSION_NOT_SUPPORTED];
        self.status.is_server_error() && !clients.contains(&self.status) && self.reason != CLIENT_LIMITED.reason
    }

    /// The response. The body is empty for redirects.
    pub fn response(&self) -> (Response<()>, Bytes) {
        let mut response = Response::new(());
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        let body = if self.text.is_empty() {
            Bytes::new()
        } else {
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
            Bytes::from(format!("{}: {}\n", self.reason, self.text))
        };
        // RFC 9110 8.6: not with a 204.
        if self.status != StatusCode::NO_CONTENT {
            headers.insert(header::CONTENT_LENGTH, HeaderValue::from(body.len()));
        }
        if self.status == StatusCode::SERVICE_UNAVAILABLE && self.reason == OVERLOADED.reason {
            headers.insert(header::RETRY_AFTER, RETRY_AFTER);
        }
        if let Some(more) = &self.more {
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

/// `sanitize` refused the request.
pub fn refused(refused: meshgate_core::sanitize::Refused) -> Answer {
    let text = "this request is not valid HTTP as the mesh understands it; repeat it only after a change";
    Answer { close: refused.close, ..Answer::error(refused.status, refused.reason, text) }
}

/// Policies forbid the request; `reason` says which.
pub fn denied(reason: &'static str) -> Answer {
    let text = match Denial::named(reason) {
        Some(Denial::UnknownPod) => {
            "there are policies that may be for the pod behind this, of which only the name is known; repeat it, and check \
             that the Pod exists which the EndpointSlice names"
        }
        _ => {
            "a policy forbids this request; check the NetworkPolicies of both sides and the AuthorizationPolicies for the \
             one that is asked"
        }
    };
    Answer::error(StatusCode::FORBIDDEN, reason, text)
}

/// The codec refused what is no request.
pub fn malformed(refused: h1::Refused) -> Answer {
    Answer { close: true, ..Answer::error(refused.status, refused.reason, refused.text) }
}

/// The route names the clients that it is for, and this is none of them.
pub const CLIENT_DENIED: Answer = Answer::error(
    StatusCode::FORBIDDEN,
    "client_denied",
    "the route does not allow requests from this client's address; check its source ranges, and whether the proxies \
     before this one are trusted",
);

/// The route limits how much a client may ask for.
pub const CLIENT_LIMITED: Answer = Answer::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "client_limited",
    "this client asks for more than the route allows; nothing was sent, a retry after a moment is safe",
);

/// Whoever was asked about the client denies the request.
pub const AUTH_DENIED: Answer = Answer::error(
    StatusCode::FORBIDDEN,
    "auth_denied",
    "the service that the route asks about its clients does not let this one in",
);

/// Whoever should be asked about the client can't be, or answers neither yes nor no.
pub const AUTH_FAILED: Answer = Answer::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "auth_failed",
    "the service that the route asks about its clients can't be asked, or answers neither 2xx, 401 nor 403; check the \
     route's auth-url; nothing was sent to the backend",
);

/// Passwords take long to check, and too many are to be.
pub const PASSWORDS_BUSY: Answer = Answer::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "passwords_busy",
    "too many passwords are being checked; nothing was sent, a retry after a moment is safe",
);

/// The route says how large bodies may be.
pub const BODY_TOO_LARGE: Answer = Answer::error(
    StatusCode::PAYLOAD_TOO_LARGE,
    "body_too_large",
    "the request's body is larger than the route allows; check its proxy-body-size",
);

/// A rule can't be served as declared.
pub const RULE_BROKEN: Answer = Answer::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "rule_broken",
    "the route's rule can't be served as declared; check the route's status",
);

/// This share of the requests goes to a backend that does not resolve.
pub const BACKEND_INVALID: Answer = Answer::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "backend_invalid",
    "the route names a backend that does not resolve; check ResolvedRefs in the route's status",
);

/// Nobody is trusted to be the backend.
pub const BACKEND_UNTRUSTED: Answer = Answer::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "backend_untrusted",
    "the backend is to be reached over TLS, but no authority for its certificate is known, or the Gateway's own \
     certificate is not here; check the BackendTLSPolicy's status; nothing was sent",
);

/// No backend has a weight.
pub const NO_BACKEND: Answer = Answer::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "no_backend",
    "the route's rule has no backend with a weight above zero; check the route",
);

/// The Service has no endpoint that may be picked.
pub const NO_ENDPOINTS: Answer = Answer::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "no_endpoints",
    "the backend Service has no ready endpoint; nothing was sent, a retry is safe",
);

/// Every endpoint has as many requests as it may have.
pub const OVERLOADED: Answer = Answer::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "overloaded",
    "every endpoint of the backend Service has as many requests as maxRequestsPerEndpoint allows; nothing was sent, \
     a retry after a moment is safe",
);

/// When to come back after [`OVERLOADED`], in seconds (RFC 9110 10.2.3).
const RETRY_AFTER: HeaderValue = HeaderValue::from_static("1");

/// Every endpoint that was tried refused before it took a byte.
pub const ALL_REFUSED: Answer = Answer::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "endpoints_refused",
    "no endpoint of the backend Service accepted the request; nothing was sent, a retry is safe",
);

/// The client broke off. No fault of a backend.
pub const CLIENT_BROKEN: Answer = Answer {
    status: StatusCode::BAD_REQUEST,
    reason: "client_broken",
    location: None,
    close: true,
    more: None,
    text: "the request's body broke off or is not valid HTTP; the backend may have seen its start",
};

/// The request's time was over before all of its body had come. No fault of a backend.
pub const CLIENT_SLOW: Answer = Answer {
    status: StatusCode::REQUEST_TIMEOUT,
    reason: "client_slow",
    location: None,
    close: true,
    more: None,
    text: "the request's body did not come in time; the backend may have seen its start",
};

/// The backend broke off.
pub const UPSTREAM_BROKEN: Answer = Answer::error(
    StatusCode::BAD_GATEWAY,
    "upstream_broken",
    "the backend broke off before it answered; it may have seen the request, repeat it only if that does no harm",
);

/// The backend's answer must not be passed on.
pub const RESPONSE_REFUSED: Answer = Answer::error(
    StatusCode::BAD_GATEWAY,
    "response_refused",
    "the backend's answer is not valid HTTP; it has seen the request",
);

/// The backend did not switch protocols as it was asked to.
pub const UPGRADE_REFUSED: Answer = Answer::error(
    StatusCode::BAD_GATEWAY,
    "upgrade_refused",
    "the backend did not switch to the protocol asked for; over h2c it must allow extended CONNECT (RFC 8441)",
);

/// Time is over.
pub const TIMEOUT: Answer = Answer::error(
    StatusCode::GATEWAY_TIMEOUT,
    "timeout",
    "the backend did not answer in time; it may have seen the request, repeat it only if that does no harm",
);
