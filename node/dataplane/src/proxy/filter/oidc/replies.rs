//! Builds the redirects of the OIDC filter.

use http::{HeaderValue, header};

use crate::proxy::local_reply::{self, LocalReply};
use meshgate_core::header_value;

pub(super) const NO_STORE: HeaderValue = HeaderValue::from_static("no-store");

/// A redirect that no cache may store.
pub(super) fn redirect(mut reply: LocalReply, location: &str) -> LocalReply {
    let Some(location) = header_value::from_text(location) else { return local_reply::RULE_BROKEN };
    reply.location = Some(location);
    reply.headers.get_or_insert_default().insert(header::CACHE_CONTROL, NO_STORE);
    reply
}

/// Adds `Set-Cookie` headers.
pub(super) fn with_cookies(mut reply: LocalReply, cookies: Vec<HeaderValue>) -> LocalReply {
    for cookie in cookies {
        reply.headers.get_or_insert_default().append(header::SET_COOKIE, cookie);
    }
    reply
}
