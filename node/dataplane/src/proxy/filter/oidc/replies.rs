//! The local replies of the OIDC filter.

use http::{HeaderValue, StatusCode, header};

use crate::proxy::local_reply::LocalReply;

pub(super) const NO_STORE: HeaderValue = HeaderValue::from_static("no-store");

pub(super) const REQUIRED: LocalReply = LocalReply::error(
    StatusCode::UNAUTHORIZED,
    "login_required",
    "this route requires a login; open the page in a browser to log in",
);

pub(super) const STATE_INVALID: LocalReply = LocalReply::error(
    StatusCode::BAD_REQUEST,
    "login_state_invalid",
    "this callback does not belong to a login that began on this host; open the page again to log in",
);

pub(super) const COOKIE_MISSING: LocalReply = LocalReply::error(
    StatusCode::BAD_REQUEST,
    "login_cookie_missing",
    "this login began in another browser, or the browser blocks cookies; open the page again to log in",
);

pub(super) const REPLAYED: LocalReply = LocalReply::error(
    StatusCode::BAD_REQUEST,
    "login_replayed",
    "this callback has already been used; open the page again",
);

pub(super) const DENIED: LocalReply = LocalReply::error(
    StatusCode::FORBIDDEN,
    "login_denied",
    "the identity provider refused the login or its code; open the page again, and check the provider's log if this \
     happens again",
);

pub(super) const CLIENT_REJECTED: LocalReply = LocalReply::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "login_client_rejected",
    "the identity provider does not accept the gateway as a client; check clientID and clientSecretRef in the \
     RoutePolicy",
);

pub(super) const TOKEN_INVALID: LocalReply = LocalReply::error(
    StatusCode::BAD_GATEWAY,
    "login_token_invalid",
    "the identity provider's tokens are missing or invalid; check the gateway's log",
);

pub(super) const PROVIDER_FAILED: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "login_provider_failed",
    "the identity provider is unreachable, slow or failing; check the gateway's log; nothing was sent to the backend, so \
     it is safe to retry",
);

pub(super) const BUSY: LocalReply = LocalReply::error(
    StatusCode::SERVICE_UNAVAILABLE,
    "login_busy",
    "too many requests are waiting for the identity provider; nothing was sent to the backend, so it is safe to retry \
     shortly",
);

pub(super) const TOO_LARGE: LocalReply = LocalReply::error(
    StatusCode::INTERNAL_SERVER_ERROR,
    "login_too_large",
    "the session does not fit into cookies; use fewer claims in the RoutePolicy, turn off forwardAccessToken, or raise \
     maxHeaderBytes",
);

/// A redirect that no cache may store.
pub(super) fn redirect(reason: &'static str, location: &str) -> LocalReply {
    let mut reply = LocalReply::redirect(302, location);
    if reply.location.is_some() {
        reply.reason = reason;
        reply.headers.get_or_insert_default().insert(header::CACHE_CONTROL, NO_STORE);
    }
    reply
}

/// Adds `Set-Cookie` headers.
pub(super) fn with_cookies(mut reply: LocalReply, cookies: Vec<HeaderValue>) -> LocalReply {
    for cookie in cookies {
        reply.headers.get_or_insert_default().append(header::SET_COOKIE, cookie);
    }
    reply
}
