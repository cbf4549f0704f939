//! Translates the `sessionPersistence` of a rule.

use meshgate_core::filter::modifiable;
use meshgate_core::snapshot::{SessionCookie, SessionPersistence};

use super::check::{Checker, quote};
use super::duration::timeout;
use super::{code, pattern};
use crate::types::{self, CookieLifetimeType, SessionPersistenceType};

/// Translates the session persistence of the rule at `at`. Values that the CRD allows but that are not valid in a
/// cookie or header are added to `unsupported`.
pub(super) fn session(
    at: &str,
    item: types::SessionPersistence,
    unsupported: &mut Vec<(String, String)>,
    check: &mut Checker,
) -> SessionPersistence {
    let at = format!("{at}.sessionPersistence");
    let by_header = match &item.kind {
        SessionPersistenceType::Header => true,
        SessionPersistenceType::Cookie => false,
        SessionPersistenceType::Unsupported(other) => {
            check.unknown_value(&format!("{at}.type"), other, SessionPersistenceType::KNOWN);
            false
        }
    };
    let other = if by_header { item.cookie.as_ref().map(|_| "cookie") } else { item.header.as_ref().map(|_| "header") };
    if let Some(other) = other {
        let message = format!("is not allowed with the type {}", item.kind.as_str());
        check.refuse(code::CONFLICT, &format!("{at}.{other}"), message);
    }
    let cookie = item.cookie.unwrap_or_default();
    let permanent = match &cookie.lifetime_type {
        CookieLifetimeType::Session => false,
        CookieLifetimeType::Permanent => true,
        CookieLifetimeType::Unsupported(other) => {
            check.unknown_value(&format!("{at}.cookie.lifetimeType"), other, CookieLifetimeType::KNOWN);
            false
        }
    };
    if permanent && item.absolute_timeout.is_none() {
        let message = "is required when the cookie's lifetimeType is Permanent";
        check.refuse(code::REQUIRED, &format!("{at}.absoluteTimeout"), message);
    }
    let mut note = |field: &str, value: &str| {
        unsupported.push((format!("sessionPersistence.{field}"), quote(value)));
    };
    let (field, given) = match (by_header, item.header.and_then(|header| header.name), cookie.name) {
        (true, Some(name), _) => ("header.name", Some(name)),
        (false, _, Some(name)) => ("cookie.name", Some(name)),
        _ => ("sessionName", item.session_name),
    };
    let name = given.unwrap_or_default();
    let fits = (pattern::HEADER_NAME.test)(&name) && (!by_header || modifiable(&name).is_some());
    if !name.is_empty() && !fits {
        note(field, &name);
    }
    let path = cookie.path.unwrap_or_else(|| "/".to_owned());
    // A `;` or a control character could inject further cookie attributes.
    if !path.starts_with('/') || path.bytes().any(|byte| byte == b';' || !(b' '..=b'~').contains(&byte)) {
        note("cookie.path", &path);
    }
    let mut limit = |field: &str, text: Option<String>| {
        let limit = timeout(&format!("{at}.{field}"), text.as_deref(), check);
        limit.filter(|limit| !limit.is_zero())
    };
    SessionPersistence {
        name,
        cookie: (!by_header).then_some(SessionCookie { path, permanent, ..SessionCookie::default() }),
        absolute_timeout: limit("absoluteTimeout", item.absolute_timeout),
        idle_timeout: limit("idleTimeout", item.idle_timeout),
    }
}
