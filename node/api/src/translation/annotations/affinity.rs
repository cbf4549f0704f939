//! Sticky sessions: `affinity: cookie` and the `session-cookie-*` annotations.

use std::time::Duration;

use meshgate_core::snapshot::{IngressBehavior, SameSite, SessionCookie, SessionPersistence};

use super::Annotations;
use crate::translation::check::Checker;
use crate::translation::code;
use crate::translation::pattern;

/// The default cookie name.
const NAME: &str = "INGRESSCOOKIE";

pub(super) fn session(
    nginx: &mut Annotations,
    behavior: &mut IngressBehavior,
    check: &mut Checker,
) -> Option<SessionPersistence> {
    let on = nginx.parsed("affinity", "cookie", check, |text| (text == "cookie").then_some(())).is_some();
    let name = nginx.parsed("session-cookie-name", "a cookie's name", check, |text| {
        (pattern::HEADER_NAME.test)(text).then(|| text.to_owned())
    });
    let path = nginx
        .parsed("session-cookie-path", "a path", check, |text| pattern::cookie_path(text).then(|| text.to_owned()));
    let domain = nginx.parsed("session-cookie-domain", "a domain", check, |text| {
        let domain = text.trim_start_matches('.').to_ascii_lowercase();
        pattern::subdomain(&domain).then_some(domain)
    });
    let same_site = nginx.parsed("session-cookie-samesite", "None, Lax or Strict", check, |text| match text {
        "None" => Some(SameSite::None),
        "Lax" => Some(SameSite::Lax),
        "Strict" => Some(SameSite::Strict),
        _ => None,
    });
    // As in ingress-nginx, a cookie is always `Secure` over HTTPS.
    let secure = nginx.flag("session-cookie-secure", check).filter(|is_secure| *is_secure);
    let mut seconds = |name| {
        nginx.parsed(name, "a whole number of seconds, at least 1", check, |text| {
            text.parse::<u32>().ok().filter(|&s| s > 0)
        })
    };
    // Both set the cookie's lifetime. `Max-Age` is the newer attribute and takes precedence.
    let (age, expires) = (seconds("session-cookie-max-age"), seconds("session-cookie-expires"));
    let life = age.or(expires).map(|seconds| Duration::from_secs(seconds.into()));
    // A session always stays on its pod, canary or not, while that pod responds.
    let is_balanced = nginx.parsed("affinity-mode", "persistent or balanced", check, |text| {
        ["persistent", "balanced"].contains(&text).then_some(text == "balanced")
    });
    if on && is_balanced == Some(true) {
        let message = "is ignored: a session stays on its pod, and does not move to one that is added";
        check.warn(code::UNSUPPORTED, &nginx.field("affinity-mode"), message);
    }
    nginx.parsed("affinity-canary-behavior", "sticky", check, |text| (text == "sticky").then_some(()));
    behavior.cookie.omits_same_site = on && same_site.is_none();
    behavior.cookie.has_expires = on && expires.is_some();
    let cookie = SessionCookie {
        path: path.unwrap_or_default(),
        permanent: life.is_some(),
        same_site: same_site.unwrap_or_default(),
        secure,
        domain,
    };
    on.then(|| SessionPersistence {
        name: name.unwrap_or_else(|| NAME.to_owned()),
        cookie: Some(cookie),
        absolute_timeout: life,
        idle_timeout: None,
    })
}
